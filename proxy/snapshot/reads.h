// Shares one group's positions among threads: what its application has reported, and Freshness with its
// clock.
//
// Each call reads CLOCK_BOOTTIME again, so a paused process wakes up stale.
#pragma once

#include <atomic>
#include <cstdint>
#include <mutex>
#include <optional>
#include <string_view>

#include "control/leadership/freshness.h"

namespace outrider::proxy {

// In the response to a member's poll, this field has the highest position of the leader's term.
// Outrider-Applied cannot carry it, because that field never falls below the position of a former leader.
inline constexpr std::string_view kLastPositionField = "Outrider-Last-Position";

// Thread-safe.
class Reads {
  public:
    // With 0, followers serve no reads.
    void configure(Duration max_staleness);
    bool by_followers() const { return on_.load(std::memory_order_relaxed); }

    // Returns the lowest position that a leader's application may report to a request that is sent from now
    // on.
    leadership::Position floor() const { return has_floor_ ? reported().highest : leadership::Position{}; }
    // True from a response below its floor() until the next term. No request is admitted or acknowledged
    // then.
    bool lost_writes() const { return lost_writes_; }
    // True for an hour after a response below its floor(). In that time a further fall in a health check or
    // a read only renews the alert: an application that caches its position would otherwise lose each term.
    // A fall in a write always ends the term, because a write on top of old data must not be acknowledged.
    bool alerts_loss(Instant now) const;

    enum class ResponseTo : std::uint8_t { kRead, kWrite };

    // Takes the Outrider-Applied field of each application response, with floor() from before the request. An
    // empty text means no write at all. The first malformed value is logged with `group`.
    void on_applied(std::string_view text, const std::string& group, leadership::Position floor,
                    ResponseTo request);
    // Does the same for the response to a health check.
    void on_checked(std::string_view text, const std::string& group, leadership::Position floor = {});
    void on_leader(leadership::Position last, Instant sent_at);
    // LeaderPoll leaves the leader's latest Outrider-Last-Position here, and SuccessionRunner takes it.
    struct Polled {
        leadership::Position last;
        Instant at{};
    };
    void on_polled(leadership::Position last);
    std::optional<Polled> take_polled();
    leadership::ReportedPositions reported() const;
    // Restarts ReportedPositions::highest. A group that never calls this has no floor().
    void begin_term(leadership::Position position);
    leadership::Position newest() const;

    // Returns the lowest position that a follower's response to a read must report; nullopt if the leader
    // must serve the read. `session` is the client's Outrider-Session, or null.
    std::optional<leadership::Position> min_position(const std::string_view* session) const;

  private:
    std::atomic<bool> on_{false};
    std::atomic<bool> warned_{false};
    std::atomic<bool> has_floor_{false};  // spares other groups the lock
    std::atomic<bool> lost_writes_{false};
    mutable std::mutex mutex_;
    bool has_led_ = false;
    Instant loss_alert_until_{};
    leadership::Freshness freshness_;
    leadership::ReportedPositions reported_;
    std::optional<Polled> polled_;
};

}  // namespace outrider::proxy
