// Duplicates of one worker that wait until a key is settled, in lines: one a key.
// The key of a line is the one in flight, which may belong to other credentials than those of a waiter.
//
// The first in line asks for all of them. What it hears holds for those behind it too, but for a claim, which is one's alone: they go on
// waiting, for it. A line asks when the key's channel tells something, once the channel is heard at all (what happened between the
// last question and that may have been missed), when the lease it waits for has passed, and otherwise now and then, since channels lose
// messages: after 250 ms, later each second, with jitter.
//
// While Redis is out of reach they go on waiting: whose time is up then, is told so.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>

#include "base/random.h"
#include "filters/idempotency/redis_notices.h"
#include "filters/idempotency/rules/waiting.h"
#include "filters/idempotency/store.h"

namespace outrider::idempotency {

// A request that has asked and is not answered. Its claimant's store_slot.
struct RedisQuestion {
    Claimant* claimant = nullptr;  // null: answered
    RequestDigests request;
    IdempotencyPolicy policy;
    Instant arrived{};
    bool abandoned = false;
    bool waited = false;             // it was parked once
    std::optional<WaiterId> waiter;  // it waits
    Digest awaited;                  // the key of its line

    Instant wait_end() const { return arrived + policy.wait_timeout; }
};
using RedisQuestionRef = std::shared_ptr<RedisQuestion>;

class RedisWaiting final : private RedisNotices::Listener, private Timer {
  public:
    class Listener {
      public:
        virtual bool ask_again(const RedisQuestionRef& question) = 0;  // false: it cannot be asked now
        virtual void answer(RedisQuestion& question, const Verdict& verdict) = 0;

      protected:
        ~Listener() = default;
    };

    // `waiting`: of all workers, bounded by max_waiting.
    RedisWaiting(uv::Loop& loop, const config::StoreSettings& settings, const RedisScripts& scripts,
                 RedisMaster& master, RedisReport& report, std::atomic<std::uint64_t>& waiting,
                 Listener& owner);
    ~RedisWaiting() override;

    // False: full.
    bool park(const RedisQuestionRef& question, const InFlight& found);
    // It waits no more; nobody is told.
    void remove(RedisQuestion& question);

    // Passes on the answer that the first in line got, or with `failed` that none came.
    void heard(const RedisQuestionRef& question, const ArriveReply& reply);
    void failed(const RedisQuestion& question);
    // A key was settled here.
    void settled(const Digest& key) { on_told(key); }

  private:
    class Line;
    using Lines = std::map<Digest, std::unique_ptr<Line>>;

    Line* line_of(const Digest& key);
    void ask(Line& line);
    void move(const RedisQuestionRef& question, const InFlight& found);
    void on_watched(const Digest& key) override { on_told(key); }
    void on_told(const Digest& key) override;
    void on_timeout(Instant now) override;
    void arm();

    uv::Loop& loop_;
    std::uint64_t waiting_max_;
    std::atomic<std::uint64_t>& waiting_;
    Listener& owner_;
    Random random_;
    WaitingList list_;
    std::map<WaiterId, RedisQuestionRef> waiters_;
    Lines lines_;
    RedisNotices notices_;
};

// The verdict for any waiting request with the same digests when a key is settled; nothing for a verdict that
// only one may have.
std::optional<Verdict> common_verdict(const ArriveReply& reply, Instant now);

}  // namespace outrider::idempotency
