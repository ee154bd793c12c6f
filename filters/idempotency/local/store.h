// The store of kinds memory and log. The keys live on one thread (a singular update queue). Each worker
// submits its commands once per loop turn. The thread takes everything queued, runs one round
// (local/engine.h), and posts each worker its replies together. Group commit needs no timer: commands
// accumulate while a sync runs, and slightly longer after a large round (commit_delay.h).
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
        StoreMetrics metrics{};  // store thread's wal_sync and errors
        wal::FileSystem* files = &wal::posix_files();
        Duration lock_timeout = std::chrono::seconds(1);
    };

    // Opens a store of kind memory or log. Call it on the main thread, whose loop is `main`. It reads the
    // log, and may wait lock_timeout for the directory. The store's thread then loads the archive, while
    // commands wait. The error is a whole sentence.
    static Result<std::unique_ptr<LocalStore>> open(const config::StoreSettings& settings, uv::Loop& main,
                                                    const Options& options);
    // Commits the queued commands. Replies to clients that are still open are lost.
    ~LocalStore() override;

    std::unique_ptr<StoreClient> connect(uv::Loop& loop, const StoreMetrics& metrics) override;
    void inspect(const Digest& key, std::function<void(Result<KeyView>)> done) override;
    void list(const KeyQuery& query, std::function<void(Result<KeyPage>)> done) override;
    void resolve(const Digest& key, Resolution resolution,
                 std::function<void(Result<Resolved>)> done) override;
    void status(std::function<void(StoreStatus)> done) override;

  private:
    friend class LocalClient;

    // The store thread's view of a client. `mutex` guards `loop`; nothing is posted once `loop` is null.
    struct ClientHandle {
        std::uint32_t id = 0;
        std::mutex mutex;
        uv::Loop* loop = nullptr;
        LocalClient* client = nullptr;  // loop thread only; null: closed
    };
    // Runs between two rounds, and may add to the replies of the earlier round.
    using AdminTask = std::function<void(LocalEngine&, std::vector<Reply>&)>;

    LocalStore(std::unique_ptr<LocalEngine> engine, const config::StoreSettings& settings, uv::Loop& main);

    // From any thread.
    void enqueue(std::vector<Command>& commands);
    void submit(AdminTask task);
    void wake_if_idle(std::unique_lock<std::mutex>& lock);

    // The store's thread.
    void run();
    bool wait_for_work(std::vector<Command>& commands, std::vector<AdminTask>& tasks);
    void gather(std::unique_lock<std::mutex>& lock);
    void dispatch_replies(std::vector<Reply>& replies);
    static void post(const std::shared_ptr<ClientHandle>& end, std::vector<Reply> replies);
    void forget_closed(const std::vector<std::uint32_t>& ids);

    const std::unique_ptr<LocalEngine> engine_;
    const std::string directory_;  // kind log
    const std::size_t commands_max_;
    uv::Loop& main_;

    std::mutex mutex_;
    std::condition_variable wake_;
    std::vector<Command> queue_;
    std::vector<AdminTask> tasks_;
    std::map<std::uint32_t, std::shared_ptr<ClientHandle>> ends_;
    std::uint32_t last_client_ = 0;
    bool idle_ = false;
    bool stopping_ = false;
    CommitDelay commit_delay_;  // store thread only
    // Groups one round's replies by client. Only the store's thread uses it.
    std::map<std::uint32_t, std::vector<Reply>> sorted_;
    std::thread thread_;  // last: it uses the others
};

}  // namespace outrider::idempotency
