// Shares one group's positions among threads: what its application has reported, and Freshness with its
// clock.
//
// Each call reads CLOCK_BOOTTIME again, so a paused process wakes up stale.
#pragma once

#include <atomic>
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

    // Takes the Outrider-Applied field of each application response. The first malformed value is logged with
    // `group`.
    void on_applied(std::string_view text, const std::string& group);
    // Does the same for the response to a health check.
    void on_checked(std::string_view text, const std::string& group);
    void on_leader(leadership::Position last, Instant sent_at);
    // LeaderPoll leaves the leader's latest Outrider-Last-Position here, and SuccessionRunner takes it.
    struct Polled {
        leadership::Position last;
        Instant at{};
    };
    void on_polled(leadership::Position last);
    std::optional<Polled> take_polled();
    leadership::ReportedPositions reported() const;
    // Restarts ReportedPositions::highest.
    void begin_term(leadership::Position position);
    leadership::Position newest() const;

    // Returns the lowest position that a follower's response to a read must report; nullopt if the leader
    // must serve the read. `session` is the client's Outrider-Session, or null.
    std::optional<leadership::Position> min_position(const std::string_view* session) const;

  private:
    std::atomic<bool> on_{false};
    std::atomic<bool> warned_{false};
    mutable std::mutex mutex_;
    leadership::Freshness freshness_;
    leadership::ReportedPositions reported_;
    std::optional<Polled> polled_;
};

}  // namespace outrider::proxy
