// Tracks the remaining time of each lease. This state is local to the leader and is not replicated.
//
// The clock starts when the leader has applied an entry of its own term, so all earlier grants and
// revocations are known. It stops when the leader steps down. Each lease restarts with its full TTL plus one
// election timeout, because keepalives to the previous leader are not in the log.
//
// An overdue lease is reported for revocation and is never renewed again. So an "expired" response is final,
// and an "alive" response means that a full TTL remained. Only a confirmed leader serves keepalives.
//
// Invariants
//   * expired() reports no lease before its deadline on this clock.
//   * next_deadline() has a value exactly when a lease is known.
//   * expired() reports a lease again after kRetryAfter until revoked(), because the command may be lost.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/time.h"
#include "control/store/leases.h"

namespace outrider::store {

class LeaseClock {
  public:
    static constexpr Duration kRetryAfter = std::chrono::seconds(3);

    // Starts the clock when this member becomes the leader. Each of `leases` gets its
    // TTL plus `election_timeout`.
    void lead(Instant now, const LeaseTable& leases, Duration election_timeout);

    // Stops the clock, so that no lease expires on this member.
    void step_down();

    // Detects a stall of this process, which is more than `gap_max` between two calls. No holder could renew
    // during a stall, so all leases are extended by its length. Returns that extension, or zero. Call this
    // before the functions below, and more often than every `gap_max`.
    Duration compensate_stall(Instant now, Duration gap_max);

    // These start and stop a lease's countdown. Call them after the store has applied the
    // grant or revocation.
    void granted(Instant now, LeaseId id, std::int64_t ttl_seconds);
    void revoked(LeaseId id);

    // Renews the lease and returns its TTL in seconds. Returns nothing if the lease is unknown
    // or has expired.
    std::optional<std::int64_t> keep_alive(Instant now, LeaseId id);

    // Returns the remaining seconds, rounded down as in etcd, or -1 if the lease is unknown or has expired.
    std::int64_t seconds_left(Instant now, LeaseId id) const;

    // Marks at most `max` overdue leases as expired and returns them, the longest overdue first. The caller
    // proposes their revocation.
    std::vector<LeaseId> expired(Instant now, std::size_t max);

    // Returns when expired() will next have a result, or nothing if there are no leases.
    std::optional<Instant> next_deadline() const;

    std::size_t size() const { return leases_.size(); }

  private:
    struct Entry {
        Instant deadline;  // once expired: the next retry
        std::int64_t ttl_seconds = 0;
        bool expired = false;
    };

    struct Hash {
        std::size_t operator()(LeaseId id) const { return std::hash<std::int64_t>()(id.value); }
    };

    void set_deadline(LeaseId id, Entry& entry, Instant deadline);

    Instant last_stall_check_{};
    std::unordered_map<LeaseId, Entry, Hash> leases_;
    std::set<std::pair<Instant, LeaseId>> by_deadline_;
};

}  // namespace outrider::store
