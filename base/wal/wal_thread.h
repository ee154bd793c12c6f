// Runs a log on a dedicated thread, with group commit: one write and one fdatasync cover all waiting batches.
// Any thread may submit. No timer is needed, because the next group gathers while a sync runs.
//
// Invariants
//   * Batches and tasks run in submission order, each as a whole.
//   * Every callback runs exactly once, in that order, on the log's thread. With Options::sync, success means
//     that the batch is durable.
//   * Queued bytes never exceed queue_bytes_max: append() and submit() return false and queue nothing.
//   * After the log has failed (Wal::failed()), every batch gets that error at once.
#pragma once

#include <condition_variable>
#include <cstdint>
#include <functional>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <thread>
#include <vector>

#include "base/result.h"
#include "base/wal/wal.h"

namespace outrider::wal {

// Owns copies of records that are appended together, with consecutive indexes.
class Batch {
  public:
    // Copies `payload`. A payload above kPayloadBytesMax later fails the batch, and all batches of its group.
    void add(std::uint8_t type, std::string_view payload) {
        sizes_.push_back({type, payload.size()});
        payloads_.append(payload);
        bytes_ += record_bytes(payload.size());
    }
    bool empty() const { return sizes_.empty(); }
    std::size_t size() const { return sizes_.size(); }

    // Returns the size in the log, including record headers.
    std::uint64_t bytes() const { return bytes_; }

    // Appends its records to `out`; they point into this batch.
    void records(std::vector<Record>& out) const;

  private:
    struct Size {
        std::uint8_t type;
        std::size_t bytes;
    };
    std::string payloads_;
    std::vector<Size> sizes_;
    std::uint64_t bytes_ = 0;
};

class WalThread {
  public:
    struct Options {
        std::uint64_t queue_bytes_max = std::uint64_t{64} << 20;
        // Limits one write and sync, unless a single batch is larger. So a batch does not wait for a whole
        // long queue.
        std::uint64_t group_bytes_max = std::uint64_t{4} << 20;
        // If false, callbacks run once the bytes are written, and a machine crash may lose those bytes.
        bool sync = true;
    };

    // Receives the index of the batch's first record, or the error of the append or the sync. The callback
    // runs on the log's thread, so it must post its result to the caller's thread.
    using OnDone = std::function<void(const Result<Index>&)>;

    using Task = std::function<void(Wal&)>;

    WalThread(std::unique_ptr<Wal> log, Options options);

    // Blocks until all queued batches and tasks are done.
    ~WalThread();

    WalThread(const WalThread&) = delete;
    WalThread& operator=(const WalThread&) = delete;

    // Queues a batch; `on_done` may be empty. Returns false if the queue is full, and then
    // never calls `on_done`.
    [[nodiscard]] bool append(Batch batch, OnDone on_done);

    // Queues another operation on the log, such as a rotation. The task runs after all earlier batches are
    // done. Returns false if the queue is full.
    [[nodiscard]] bool submit(Task task);

    std::uint64_t queued_bytes() const;

  private:
    // An item is a task if `task` is set, and otherwise a batch.
    struct Item {
        Batch batch;
        OnDone on_done;
        Task task;
        std::uint64_t bytes = 0;
    };

    bool enqueue(Item item);
    void run();
    void process(std::vector<Item>& items);

    // Appends and syncs items[begin, end), which are all batches, and runs their callbacks.
    void commit(std::vector<Item>& items, std::size_t begin, std::size_t end);
    void release_bytes(std::uint64_t bytes);

    const std::unique_ptr<Wal> log_;
    const Options options_;
    std::vector<Record> records_;

    mutable std::mutex mutex_;
    std::condition_variable wake_;
    std::vector<Item> queue_;
    std::uint64_t queued_bytes_ = 0;  // includes items in progress
    bool idle_ = false;
    bool stopping_ = false;

    // The thread is declared last, because it starts at once and uses the other members.
    std::thread thread_;
};

}  // namespace outrider::wal
