// Keeps a sidecar's registration and report in the quorum. The same transactions read `current` and `next`.
// Pure.
//
// Invariants:
//   * One transaction is in flight at a time, so views never go back. A watch only says that it is time to
//     read.
//   * A write compares both keys with what was read last, so a late copy never replaces a newer value.
//   * The registration is written only when it changes: each write of it makes a commit start over.
//   * A process takes its name from another one only before its own first registration.
#pragma once

#include <algorithm>

#include "control/rollout/health_pacer.h"

namespace outrider::rollout {

class Presence {
  public:
    Presence(Keys keys, std::string name, std::string process)
        : keys_(std::move(keys)), name_(std::move(name)), process_(std::move(process)) {}

    // An id of 0 says that the lease is lost.
    void on_lease(store::LeaseId lease);
    void on_changed() { read_at_ = {}; }
    // The report carries the health when HealthPacer allows it. Call this about once a second.
    void on_health(Instant now, Health health) { pacer_.observe(now, health_ = std::move(health)); }
    // Has all alerts of the last on_health(), unlike the report.
    const Health& health() const { return health_; }
    // Returns the transaction to send now, if any. One call of on_response() or on_failure() must follow
    // each.
    std::optional<store::TxnRequest> poll(Instant now, const Registration& registration, Report report);
    void on_response(Instant now, const TxnResult& reply);
    void on_failure(Instant now);
    Instant wake_at() const { return in_flight_ ? Instant::max() : std::max(read_at_, not_before_); }

    bool informed() const { return view_.revision.value != 0; }
    const View& view() const { return view_; }
    std::uint64_t views() const { return views_; }  // so far
    // The view is at least as new as this instant.
    Instant view_of() const { return view_of_; }
    bool leased() const { return lease_.value != 0; }
    bool registered() const { return leased() && own_.registration.lease == lease_; }
    // True if the last write got no response.
    bool in_doubt() const { return in_doubt_; }
    const std::string& process() const { return process_; }
    bool was_registered() const { return was_registered_; }
    bool in_flight() const { return in_flight_; }
    // Returns the newer process that has this name, or null.
    const Registration* successor() const;
    // Returns, once, the registration that this process has replaced.
    Stored<Registration> take_predecessor();

  private:
    const Keys keys_;
    const std::string name_;
    const std::string process_;
    store::LeaseId lease_;
    Health health_;
    HealthPacer pacer_;
    View view_;
    std::uint64_t views_ = 0;
    View::Sidecar own_;
    std::string registration_text_, report_text_;  // as the quorum has them
    Stored<Registration> predecessor_;
    Instant sent_{}, view_of_{}, read_at_{}, not_before_{};
    bool in_flight_ = false;
    bool writing_ = false;
    bool in_doubt_ = false;  // a write may still arrive
    bool last_failed_ = false;
    bool was_registered_ = false;
};

}  // namespace outrider::rollout
