// Shares one group's state for reads = "followers" among threads: Freshness behind a lock, with its clock.
//
// Each call reads CLOCK_BOOTTIME again, so a paused process wakes up stale.
#pragma once

#include <atomic>
#include <mutex>
#include <optional>
#include <string_view>

#include "control/leadership/freshness.h"

namespace outrider::proxy {

// Thread-safe.
class Reads {
  public:
    // With 0, followers serve no reads.
    void configure(Duration max_staleness);
    bool by_followers() const { return on_.load(std::memory_order_relaxed); }

    // Takes the Outrider-Applied field of each application response. The first malformed value is logged with
    // `group`.
    void on_applied(std::string_view text, const std::string& group);
    void on_leader(leadership::Position last, Instant sent_at);
    // Takes the position that a former leader had when its term ended.
    void on_former_leader(leadership::Position last);
    bool caught_up() const;
    leadership::Position newest() const;

    // Returns the lowest position that a follower's response to a read must report; nullopt if the leader
    // must serve the read. `session` is the client's Outrider-Session, or null.
    std::optional<leadership::Position> min_position(const std::string_view* session) const;

  private:
    std::atomic<bool> on_{false};
    std::atomic<bool> warned_{false};
    mutable std::mutex mutex_;
    leadership::Freshness freshness_;
};

}  // namespace outrider::proxy
