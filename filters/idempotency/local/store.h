// Implements the stores of kind memory and log. One thread of its own changes the keys (the pattern "singular
// update queue"). Each worker submits its commands once per loop turn (local/client.h). The thread applies
// the queued commands as one round (local/engine.h), and posts each worker its replies together.
//
// Group commit needs no timer: commands accumulate while a sync runs, and slightly longer after
// a large round (local/commit_delay.h).
//
// Bounds: with max_waiting + kCommandsMax commands outstanding, a client's further claims get StoreFailed.
// Reports, whose number follows from the exchanges in flight, are refused at twice that bound.
#pragma once

#include <chrono>
#include <condition_variable>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

#include "base/result.h"
#include "base/uv/loop.h"
#include "base/wal/posix_files.h"
#include "filters/idempotency/local/commit_delay.h"
#include "filters/idempotency/local/engine.h"
#include "filters/idempotency/store.h"

namespace outrider::idempotency {

class LocalClient;

class LocalStore final : public Store {
  public:
    static constexpr std::size_t kCommandsMax = 16'384;

    struct Options {
        // The store's thread writes wal_sync and errors.
        StoreMetrics metrics{};

        // The file system must outlive the store.
        wal::FileSystem* files = &wal::posix_files();

        Duration lock_timeout = std::chrono::seconds(1);
    };

    // Opens a store of kind memory or log, and starts its thread. Call this on the thread of `main`. The call
    // reads the log, and may wait lock_timeout for the directory's lock. The store's thread then loads the
    // archive, while commands wait. LocalEngine::open() lists the errors.
    static Result<std::unique_ptr<LocalStore>> open(const config::StoreSettings& settings, uv::Loop& main,
                                                    const Options& options);

    // Commits the queued commands. Replies to clients that are still open are lost.
    ~LocalStore() override;

    std::unique_ptr<StoreClient> connect(uv::Loop& loop, const StoreMetrics& metrics) override;
    void inspect(const Digest& key, std::function<void(Result<KeyView>)> done) override;
    void list(const KeyQuery& query, std::function<void(Result<KeyPage>)> done) override;
    void resolve(const Digest& key, const Resolution& resolution,
                 std::function<void(Result<Resolved>)> done) override;
    void status(std::function<void(StoreStatus)> done) override;
    std::uint64_t local_memory() const override { return memory_bytes_.load(std::memory_order_relaxed); }

  private:
    friend class LocalClient;

    // Lets the store's thread reach a client, which may close at any time. `mutex` guards `loop`, and nothing
    // is posted once `loop` is null.
    struct ClientHandle {
        std::uint32_t id = 0;
        std::mutex mutex;
        uv::Loop* loop = nullptr;

        // Only the client's thread uses this pointer, which is null after close().
        LocalClient* client = nullptr;
    };

    // Runs between two rounds, and may add to the replies of the earlier round.
    using AdminTask = std::function<void(LocalEngine&, std::vector<Reply>&)>;

    LocalStore(std::unique_ptr<LocalEngine> engine, const config::StoreSettings& settings, uv::Loop& main);

    // Any thread may call these functions. enqueue() leaves `commands` empty.
    void enqueue(std::vector<Command>& commands);
    void submit(AdminTask task);
    void wake_if_idle(std::unique_lock<std::mutex>& lock);

    // These functions run on the store's thread.
    void run();

    // Returns false when the store is stopping and no work is left.
    bool wait_for_work(std::vector<Command>& commands, std::vector<AdminTask>& tasks);

    void yield_for_more_commands(std::unique_lock<std::mutex>& lock);
    void dispatch_replies(std::vector<Reply>& replies);
    static void post(const std::shared_ptr<ClientHandle>& handle, std::vector<Reply> replies);
    void forget_closed(const std::vector<std::uint32_t>& ids);

    const std::unique_ptr<LocalEngine> engine_;

    // Only a store of kind log has a directory.
    const std::string directory_;

    // A client with this many outstanding commands refuses further claims.
    const std::size_t commands_max_;

    uv::Loop& main_;
    std::atomic<std::uint64_t> memory_bytes_{engine_->memory_bytes()};

    // The mutex guards the members of this group.
    std::mutex mutex_;
    std::condition_variable wake_;
    std::vector<Command> queue_;
    std::vector<AdminTask> tasks_;
    std::map<std::uint32_t, std::shared_ptr<ClientHandle>> clients_;
    std::uint32_t last_client_ = 0;
    bool idle_ = false;
    bool stopping_ = false;

    CommitDelay commit_delay_;  // store thread only

    // Groups one round's replies by client. Only the store's thread uses it.
    std::map<std::uint32_t, std::vector<Reply>> replies_by_client_;

    // The thread is declared last, because it uses the other members from its start.
    std::thread thread_;
};

}  // namespace outrider::idempotency
