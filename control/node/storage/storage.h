// A node's data directory: the write-ahead log (wal/), the newest snapshot and the file `peers`. Raft writes
// go to the log's thread, and snapshots to the file thread. Completions are reported on the loop.
//
// Invariants
//   * Writes become durable in the order of write(), with one fdatasync for all pending ones (base/wal).
//   * on_durable() follows the sync that covers the write. on_installed() precedes the on_durable()
//     of its write.
//   * The snapshot that the log names exists, complete and synced. It is renamed into place before the log
//     names it. An older snapshot is deleted only after the new record is durable.
//   * After the first failure nothing more is reported as durable. on_storage_failed() gives the reason, and
//     the node stops. Nothing is retried (base/wal/wal.h says why).
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "base/result.h"
#include "base/task_thread.h"
#include "base/wal/files.h"
#include "base/wal/wal.h"
#include "base/wal/wal_thread.h"
#include "control/node/environment/environment.h"
#include "control/node/environment/known_logs.h"
#include "control/node/environment/log_records.h"
#include "control/node/storage/snapshot_file.h"
#include "control/raft/effects.h"

namespace outrider::node {

inline constexpr std::size_t kSnapshotChunkBytes = std::size_t{512} << 10;

class Storage final : public NodeStorage {
  public:
    // Locks and reads the directory, which is created if it is missing; its parent must exist. Fails if
    // another process holds the lock, or if data is damaged or missing. `files` must outlive the storage.
    // `segment_bytes` is the size of each file of the log.
    static Result<std::unique_ptr<Storage>> open(wal::FileSystem& files, const std::string& directory,
                                                 std::uint64_t segment_bytes);

    // Reads the log and the snapshot of a stopped node, and changes no file.
    static Result<Found> read(wal::FileSystem& files, const std::string& directory);

    ~Storage() override;
    Storage(const Storage&) = delete;
    Storage& operator=(const Storage&) = delete;

    Found& found() override { return found_; }

    // Durably writes the identity into an empty directory, before start(). `snapshot` is null, or describes a
    // restored snapshot whose file is already in place. Fails if the log cannot be written.
    Result<void> begin(const Identity& identity, const raft::SnapshotMeta* snapshot = nullptr);

    // Starts the two threads. From then on, only the log's thread touches the log.
    void start(StorageHandler& handler, Post post) override;

    // These implement NodeStorage, which documents them.
    void write(raft::Effects& effects) override;
    bool read_chunk(raft::SnapshotChunk& chunk) override;
    void save(store::Store& store, raft::SnapshotMeta meta) override;
    void save_backup(store::Store& store, raft::SnapshotMeta meta, OnBackup done) override;
    bool saving() const override { return saver_ != nullptr; }
    void cancel_save() override;
    void compact(const raft::SnapshotMeta& saved, raft::LogIndex first_kept) override;
    void save_known_logs(const KnownLogs& logs, std::function<void()> done) override;
    std::uint64_t disk_bytes() const override { return disk_bytes_.load(std::memory_order_relaxed); }

    // Returns the random id that the log got when it was created (control/node/environment/known_logs.h).
    std::uint64_t log_id() const { return log_id_; }

  private:
    // An empty file with this suffix marks a leader's snapshot, from before its rename until the
    // log names it.
    static constexpr std::string_view kInstalling = ".installing";

    static constexpr const char* kPeers = "peers";  // known_logs.h

    struct Saver;

    // Says that the Raft entries from `entry` on lie at or after the WAL record `at`. Compaction uses these
    // positions to find the segments that it may delete.
    struct EntryPosition {
        raft::LogIndex entry;
        wal::Index at;
    };

    // The snapshot file that read_chunk() keeps open.
    struct OutgoingSnapshot {
        raft::LogIndex index;
        std::unique_ptr<wal::File> file;
        std::uint64_t bytes = 0;
    };

    Storage(wal::FileSystem& files, std::string directory)
        : files_(files), directory_(std::move(directory)) {}

    // storage_open.cc
    Result<void> recover(std::uint64_t segment_bytes);
    Result<void> load(const wal::WalOptions& options);
    Result<void> check_log_is_complete() const;
    Result<void> read_peers();
    Result<void> load_snapshot();
    Result<void> remove_leftovers();
    Result<void> remove_files(const std::function<bool(std::string_view)>& unwanted);
    std::string path(std::string_view name) const { return directory_ + "/" + std::string(name); }
    std::string incoming_path() const { return path("incoming.tmp"); }

    wal::Batch encode_batch(const raft::Effects& effects);
    void queue_snapshot_step(raft::Effects& effects);

    // These run on the log's thread.
    Result<void> persist_snapshot_step(wal::Wal& log, const raft::Effects& effects, wal::Batch& batch);
    Result<void> store_chunk(const raft::StoreChunk& chunk);
    Result<std::unique_ptr<store::Store>> install(const raft::SnapshotMeta& meta);
    void note_written(wal::Index first, const std::optional<raft::LogIndex>& truncate_after,
                      std::size_t before_entries, std::optional<raft::LogIndex> first_entry);
    Result<void> delete_compacted(wal::Wal& log, const raft::SnapshotMeta& saved, raft::LogIndex first_kept,
                                  const std::string& hard_state);
    void report_durable(raft::WriteId id);

    // Any thread may call this. Only the first failure reaches the handler.
    void report_failure(const std::string& reason);

    void begin_save(store::Store& store, raft::SnapshotMeta meta, OnBackup backup);
    // Encodes further frames for the file thread, until its queue is full or the snapshot is complete.
    void save_more();
    Result<bool> finish_saved_file(Saver& saver);
    // Reports the result of the snapshot or backup. `done` is true if its file is complete.
    void end_save(bool done, const std::string& problem = {});
    void abort_save(const std::shared_ptr<Saver>& saver, const std::string& problem);

    wal::FileSystem& files_;
    const std::string directory_;
    Found found_;
    Identity identity_;
    raft::HardState hard_state_;
    std::uint64_t log_id_ = 0;
    StorageHandler* handler_ = nullptr;
    Post post_;
    proto::Entry scratch_;
    std::string encoded_;

    // These four belong to the log's thread.
    wal::Wal* running_log_ = nullptr;
    std::deque<EntryPosition> entry_positions_;
    std::unique_ptr<wal::File> incoming_;
    std::uint64_t incoming_bytes_ = 0;

    // These two belong to the loop's thread.
    std::optional<OutgoingSnapshot> outgoing_snapshot_;
    std::shared_ptr<Saver> saver_;

    // These carry results from the other threads to the loop.
    std::mutex installed_mutex_;
    std::vector<std::pair<raft::SnapshotMeta, std::unique_ptr<store::Store>>> installed_;
    std::atomic<std::uint64_t> durable_{0};
    std::atomic<bool> durable_posted_{false};
    std::atomic<bool> failed_{false};
    std::atomic<std::uint64_t> disk_bytes_{0};

    std::unique_ptr<wal::Wal> log_;  // until start()
    std::unique_ptr<wal::WalThread> log_thread_;
    std::unique_ptr<TaskThread> file_thread_;
};

// Loads and verifies the snapshot file at the path `name`. The error names the file.
Result<SnapshotParser::Snapshot> read_snapshot_file(wal::FileSystem& files, const std::string& name);

// Writes a snapshot of `store` to a temporary file in `directory`, syncs it and renames it. The call blocks,
// and fails on any I/O error.
Result<void> write_snapshot_file(wal::FileSystem& files, const std::string& directory,
                                 const SnapshotHead& head, store::Store& store);

}  // namespace outrider::node
