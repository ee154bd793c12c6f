// Elects a leader through one Kubernetes Lease. Pure.
//
// After each input the caller sends take_request() to the API server, and reports exactly one result for it.
// It passes on the events of a watch, and calls on_time() at wake_at().
//
// A Lease never expires, and a write to it is a compare-and-swap. So each process counts on its own clock:
//   1. A leader counts its lease from before its write, less the drift. Each write changes the Lease.
//   2. Another process takes the Lease only at a version that it has known for the recorded lease, or that
//      the holder has released. The write fails if the leader has renewed meanwhile. A volunteer's own
//      write (see below) does not restart its wait.
//   3. A Lease without a holder and without a release may replace a deleted one, so rule 2 applies to it. A
//      new Lease is always of this kind. A leader whose lease still runs takes it at once, and keeps its
//      token.
//   4. A write without a response may take effect later, so a read follows. A process that finds itself as
//      the holder, but does not lead, takes the Lease with a new token or releases it.
// Events may be old or missing. They speed up a hand-over, and no rule depends on them.
//
// The members have no statuses. So a leader that wants to hand over asks in the Lease for a successor, and a
// member that may lead writes itself there. Any member may then win.
#pragma once

#include <optional>
#include <set>
#include <string>

#include "control/leadership/candidacy.h"
#include "control/leadership/lease_record.h"

namespace outrider::leadership {

struct LeaseRequest {
    std::optional<LeaseRecord> write{};  // none: read the Lease
    Duration timeout{};                  // then on_failed()
};

class LeaseElection final : public Candidacy {
  public:
    struct Settings {
        std::string self;  // the node's name
        std::string host;  // host of its guarded listener
        std::uint16_t port = 0;
        Duration lease{};
        // Goes into a Lease that has no secret yet. Empty if the file has a secret: the Lease then gets none.
        std::string new_secret{};
    };
    LeaseElection(Settings settings, std::uint64_t seed, Instant now);

    void on_time(Instant now, WallTime wall) override;
    Instant wake_at() const override;
    // At most one request is in flight.
    std::optional<LeaseRequest> take_request();

    // Takes the result of a read or a write. A read that finds no Lease passes an empty record.
    void on_response(const LeaseRecord& record, Instant now);
    // Reports a conflict, a refusal or a timeout.
    void on_failed(Instant now);
    // A deletion passes an empty record.
    void on_watch_event(const LeaseRecord& record, Instant now);
    // Reads the Lease soon, because the watch has ended.
    void refresh(Instant now);

    // While `seeks` is true, a leader asks for a successor.
    void seek_successor(bool seeks, Instant now);
    // True if another member has responded to that question.
    bool has_successor() const;

    // A process that cannot read the Lease keeps the last leader, which may still reach the API server.
    std::optional<Leader> leader(Instant now) const override;
    // Returns the Lease as last seen.
    const LeaseRecord& record() const { return record_; }
    // True if the holder of record() has not renewed in time.
    bool expired() const { return expired_; }
    // True once this process has seen a Lease.
    bool informed() const { return informed_; }
    // Returns the secret that the latest holder has put into the Lease. Empty if none is known.
    const std::string& secret() const { return secret_; }
    // True while the Lease may name this process, so that the others would have to wait if it ended now.
    bool may_hold() const { return is_own() || claim_in_doubt_; }

  private:
    enum class Step : std::uint8_t { kNone, kRead, kCreate, kTake, kRenew, kRelease, kVolunteer };

    void advance_to(Instant now);
    Step next_step() const;
    LeaseRecord record_for(Step step, WallTime wall);
    void on_read(const LeaseRecord& record);
    void on_claimed(Step step);
    void observe(const LeaseRecord& record);
    void plan_next_step();
    bool is_own() const;
    bool is_free() const;

    void abort_round() override {}
    void lead_ended(bool released) override;

    const Settings settings_;
    const std::string identity_;
    std::optional<LeaseRequest> request_;

    // These describe the Lease as last seen.
    LeaseRecord record_;
    Instant expires_at_{};
    bool expired_ = false;   // confirmed by a read
    bool must_read_ = true;  // before the next write
    bool informed_ = false;
    Token recorded_token_ = 0;  // the highest in any Lease
    Duration holder_lease_{};   // of the latest holder
    std::string secret_;
    std::optional<Leader> heard_;  // another process that leads

    // These describe this process's writes.
    bool seeks_ = false;
    std::string claimed_uid_;
    bool claim_in_doubt_ = false;
    std::string renewed_version_;
    Instant renew_at_{};
    WallTime written_at_{};

    int failures_ = 0;  // in a row
    // These describe the request in flight.
    Step step_ = Step::kNone;
    Instant sent_at_{};
    Instant sent_expires_at_{};             // of the replaced version
    std::set<std::string> event_versions_;  // at most two
};

}  // namespace outrider::leadership
