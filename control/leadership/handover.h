// Computes how long new requests are held during a change of leader, and how long a handover waits for
// requests in flight. Pure.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>

#include "base/time.h"

namespace outrider::leadership {

// A handover is the orderly end of a term: the leader admits no more requests, waits for those in flight, and
// releases its lease. The kind decides how long the leader waits, from longest to shortest.
enum class Handover : std::uint8_t {
    // The service works, so its requests may finish: a transfer, a drain, a partition's placement.
    kPlanned,
    // The service fails its checks. It may be dead, or only wait for its database. How a check fails does not
    // tell these apart, so RequestWait watches whether writes still finish.
    kUnhealthy,
    // The leader is unreachable, has an outdated token, or has lost writes or its program.
    kUrgent,
};

// Says which successor a leader looks for.
enum class Wanted : std::uint8_t { kNobody, kAnyMember, kMemberWithStore };

// An urgent handover waits this long for requests in flight.
inline constexpr Duration kUrgentWait = std::chrono::seconds(1);

// A planned handover waits at most this long for another member to apply the leader's last write.
inline constexpr Duration kSuccessorWaitMax = std::chrono::seconds(5);

// Derives the time limits of one group from its settings.
struct HandoverLimits {
    Duration lease{};
    // Holds the setting `hold`: how long a request may wait for a leader. With 0, hold() computes a default.
    Duration configured_hold{};
    Duration drain_timeout{};

    // These belong to the program of a cold standby, and are 0 for a hot one.
    Duration start_timeout{};
    Duration stop_timeout{};

    // Returns how long a request waits for a leader. The default covers a crash or an urgent handover, the
    // election, and the start of the next program.
    Duration hold() const {
        if (configured_hold != Duration(0)) return configured_hold;
        return std::max(lease, kUrgentWait + stop_timeout) + std::chrono::seconds(2) + start_timeout;
    }

    // Returns how long a handover waits for requests in flight. The program's stop timeout starts after this
    // wait, so a supervisor must allow for the sum of the two.
    Duration request_wait(Handover kind) const {
        return kind == Handover::kUrgent ? kUrgentWait : drain_timeout;
    }

    // Returns for how long a planned handover does not count against a request's `hold`. A handover that
    // lasts longer is stuck, for example on a program that hangs on its storage and survives SIGKILL.
    Duration planned_time_max() const {
        return request_wait(Handover::kPlanned) + kSuccessorWaitMax + lease + stop_timeout;
    }
};

// Times the wait of one handover for its requests in flight.
class RequestWait {
  public:
    // Says what the caller must do now.
    enum class Step : std::uint8_t {
        kWait,
        kSweep,  // end streams and unsent requests
        kAbort,  // end all requests
        kStuck,  // let the lease expire
    };

    // Sweeps repeat at this interval, because a request in flight may become a stream at any time.
    static constexpr Duration kSweepInterval = std::chrono::milliseconds(100);

    // A request that is still in flight this long after the abort cannot be aborted.
    static constexpr Duration kAbortGrace = std::chrono::seconds(1);

    // Describes the requests in flight.
    struct Requests {
        // This grows with each response to a write. Reads do not count, because the next leader can serve
        // them, and long polls would delay all writes.
        std::uint64_t write_responses = 0;

        bool has_writes = false;

        // True if an abort would leave an idempotency key that no retry can end safely.
        bool abort_leaves_unknown_key = false;
    };

    // Protects the writes of an unhealthy leader against a stall that hits all members, such as the fail-over
    // of a shared database. The default gives no protection.
    struct WriteGrace {
        // The other members notice a common stall up to one interval of the health check later.
        Duration check_interval{};

        // True if no member could take over. Aborting writes would gain nothing then, so their timeout does
        // not start yet.
        bool nobody_may_lead = false;
    };

    // Returns the `limit` for step(). An unhealthy leader gives up after kUrgentWait without a response to a
    // write and without a key at stake, unless `write_grace` demands more.
    Duration limit_for(Handover kind, const HandoverLimits& limits, Requests requests, WriteGrace write_grace,
                       Instant now) {
        const bool responded = requests.write_responses != write_responses_;
        write_responses_ = requests.write_responses;
        if (kind != Handover::kUnhealthy) return limits.request_wait(kind);

        // `nobody_may_lead` extends the wait for writes, but not for reads. New writes are held for as long
        // as the handover lasts, so a single long poll would make them hang instead of failing after `hold`.
        const bool protects_writes =
            write_grace.nobody_may_lead && (requests.has_writes || requests.abort_leaves_unknown_key);
        if (protects_writes) abort_at_ = Instant::max();
        if (!last_reason_to_wait_at_ || responded || requests.abort_leaves_unknown_key || protects_writes)
            last_reason_to_wait_at_ = now;
        const Duration notice_time = requests.has_writes ? write_grace.check_interval : Duration(0);
        if (now >= *last_reason_to_wait_at_ + std::max(kUrgentWait, notice_time)) return Duration(0);
        return std::max(limits.request_wait(kind), write_grace.check_interval);
    }

    // Call it often while requests are in flight. `limit` comes from limit_for(), and counts from `now`. The
    // earliest deadline of all calls applies, so a handover that becomes urgent waits less.
    Step step(Instant now, Duration limit) {
        if (aborted_at_) return now >= *aborted_at_ + kAbortGrace ? Step::kStuck : Step::kWait;
        abort_at_ = std::min(abort_at_, now + limit);
        if (now >= abort_at_) {
            aborted_at_ = now;
            return Step::kAbort;
        }
        if (now < sweep_at_) return Step::kWait;
        sweep_at_ = now + kSweepInterval;
        return Step::kSweep;
    }

  private:
    Instant abort_at_ = Instant::max();
    Instant sweep_at_ = Instant::min();
    std::optional<Instant> aborted_at_;
    std::optional<Instant> last_reason_to_wait_at_;  // latest reason to wait
    std::uint64_t write_responses_ = 0;
};

// Measures the time that counts against one request's `hold`. The clock stops while a leader has the request,
// so neither a slow upload nor a lost attempt shortens the wait for the next leader.
class HoldClock {
  public:
    // Starts the clock, unless it already runs.
    void run(Instant now) {
        if (!since_) since_ = now;
    }

    // Pauses the clock, and keeps the time spent so far.
    void stop(Instant now) {
        before_ = spent(now);
        since_.reset();
    }

    // Starts again from zero, because a planned handover does not count against `hold`.
    void restart(Instant now) {
        before_ = {};
        since_ = now;
    }

    Duration spent(Instant now) const { return before_ + (now - since_.value_or(now)); }

  private:
    Duration before_{};             // total of the earlier waits
    std::optional<Instant> since_;  // set while the clock runs
};

}  // namespace outrider::leadership
