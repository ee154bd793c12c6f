// Sends owners' reports to Redis, and retries until Redis has them.
//
// The owner learns within operation_timeout whether its report is recorded, because its client waits for
// that. An unrecorded report enters a backlog and is resent on reconnect and then every second. A late record
// is better than "unknown", and the scripts reject it if another owner took over.
//
// Claims whose reply was lost are released in the same way, by token, since their generation is unknown.
// Nothing was forwarded for them, and duplicates would otherwise wait for an owner that does not exist.
//
// The backlog holds at most kBacklogMax reports and kBacklogBytesMax of responses, each for kBacklogAgeMax.
// Above these bounds the oldest reports are dropped, and their leases expire.
#pragma once

#include <list>
#include <memory>

#include "filters/idempotency/redis_link.h"
#include "filters/idempotency/redis_scripts.h"
#include "filters/idempotency/store.h"

namespace outrider::idempotency {

class RedisReports final : private Timer {
  public:
    static constexpr std::size_t kBacklogMax = 1000;
    static constexpr std::size_t kBacklogBytesMax = std::size_t{16} << 20;
    static constexpr Duration kBacklogAgeMax = std::chrono::minutes(1);

    class Listener {
      public:
        // This worker's waiters for the key may retry their claims.
        virtual void on_key_settled(const Digest& key) = 0;

      protected:
        ~Listener() = default;
    };

    RedisReports(uv::Loop& loop, const config::StoreSettings& settings, const RedisScripts& scripts,
                 RedisLink& link, const StoreMetrics& metrics, Listener& listener);
    ~RedisReports() override;

    void settle(Claimant& claimant, const Digest& key, const Owner& owner, Report report);
    // Releases a claim that no request will use. Generation 0 means unknown. `until` is the end of the lease.
    void release_unused(const Digest& key, const Owner& owner, Instant until);
    // Resends the backlog after the link has come up.
    void resume();

    std::size_t backlog_size() const { return backlog_.size(); }

  private:
    struct Entry;
    class Call;

    void send(std::unique_ptr<Entry> entry, ScriptBy by);
    void add_to_backlog(std::unique_ptr<Entry> entry, Duration until_next);
    void notify(Entry& entry, Settled settled, bool durable);
    void handle_reply(std::unique_ptr<Entry> entry, const redisReply& reply, ScriptBy by);
    void on_timeout(Instant now) override;
    void arm();

    uv::Loop& loop_;
    const config::StoreSettings& settings_;
    const RedisScripts& scripts_;
    RedisLink& link_;
    StoreMetrics metrics_;
    Listener& listener_;
    std::list<std::unique_ptr<Entry>> backlog_;  // not in flight
    std::size_t backlog_bytes_ = 0;
    std::string command_;
};

}  // namespace outrider::idempotency
