// Elects a leader through the control plane, for backend = "control". The leader is the process that wrote
// the key `leader` under its own lease. A second key, `token`, keeps the highest fencing token. Pure.
// candidacy.h defines the terms.
//
// After each input the caller sends the Requests to the control plane, and returns each response with the
// request's round. It calls on_watch_event() when the keys change, and on_time() at wake_at().
//
// A round renews the lease, if there is one, and then reads the keys. So a process leads only if the key is
// attached to the lease that it has just renewed. This also resolves a kTake without a response, which may
// take effect later. If there is no leader, the round writes both keys in one transaction, provided that
// `leader` is absent and `token` is unchanged.
//
// A lease that was released or has expired is never reused, whatever the control plane responded. If `leader`
// is still attached to that lease, the process revokes the lease again. A control plane that restarts resets
// each lease to its full TTL.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "control/leadership/candidacy.h"

namespace outrider::leadership {

using LeaseId = std::int64_t;  // 0: none

// Holds the values of a group's keys.
struct Keys {
    std::optional<Leader> leader;  // empty: the key is absent
    // Identifies the lease to which the key `leader` is attached.
    LeaseId lease = 0;
    Token token = 0;                  // the highest one so far
    std::int64_t token_revision = 0;  // `token`'s mod_revision; 0: absent
};

// Describes one call to the control plane. After an error or a timeout, the caller reports on_failed() or
// on_refused().
struct Request {
    enum class Kind : std::uint8_t {
        // Reads both keys. The response goes to on_keys().
        kRead,
        // Grants a lease with the id `lease`. The response goes to on_leased().
        kGrant,
        // Renews `lease`. The response goes to on_leased().
        kRenew,
        // Writes both keys in one transaction. The response goes to on_taken().
        kTake,
        // Revokes `lease`. The response is ignored.
        kRevoke,
    };
    Kind kind{};
    std::uint64_t round = 0;
    LeaseId lease = 0;
    Leader leader{};  // kTake: what to write

    // kTake writes only if the key `token` still has this mod_revision.
    std::int64_t token_revision = 0;

    Duration timeout{};
};

class KeyElection final : public Candidacy {
  public:
    struct Settings {
        std::string self;  // the node's name
        std::string host;  // host of its guarded listener
        std::uint16_t port = 0;
        Duration lease{};
        Duration takeover_delay{};  // see set_takeover_delay()

        // The keys are read at this interval, in case the watch is silent.
        Duration poll{};
    };

    // `seed` determines the ids of leases, and must differ between processes.
    KeyElection(Settings settings, std::uint64_t seed, Instant now);

    void on_time(Instant now, WallTime wall) override;
    Instant wake_at() const override;

    // Returns the calls that have accumulated since the last take_requests().
    std::vector<Request> take_requests();

    // Sets how long leadership must be vacant before this process takes it, which gives the preferred member
    // a head start.
    void set_takeover_delay(Duration takeover_delay, Instant now);

    // Reports that the key `leader` was written under `lease`, or was deleted (nullopt). The event may be
    // stale, so it can only start a round, and never makes this process lead.
    void on_watch_event(const std::optional<Leader>& leader, LeaseId lease, Instant now);

    // Takes the response to kRead. Like the four functions below, it ignores the result of a round
    // that has ended.
    void on_keys(std::uint64_t round, const Keys& keys, Instant now, WallTime wall);

    // Takes the response to kGrant or kRenew. `held` is false if the control plane no longer has the lease.
    void on_leased(std::uint64_t round, bool held, Instant now);

    // Takes the response to kTake. `written` is false if the keys had changed since the read.
    void on_taken(std::uint64_t round, bool written, Instant now);

    // Reports that the control plane did not respond. The request may have taken effect, or may do so later.
    void on_failed(std::uint64_t round, Instant now);

    // Reports that the control plane refused a write. The lease may be the reason, so a candidate's next
    // round uses a new lease.
    void on_refused(std::uint64_t round, Instant now);

    std::optional<Leader> leader(Instant now) const override;

    // True once the control plane has responded.
    bool informed() const { return informed_; }

  private:
    using Kind = Request::Kind;
    enum class Step : std::uint8_t { kNone, kRenewing, kReading, kGranting, kTaking };

    bool expects(std::uint64_t round, Instant now);
    void send_request(Kind kind);
    void record_leader(const std::optional<Leader>& leader, bool own);
    void campaign_if_vacant(const Keys& keys, WallTime wall);
    // Sends kTake, or first kGrant if this process has no lease.
    void write_keys();
    void win(Token token);
    void end_round(Duration delay_min, Duration delay_max);
    void back_off();
    void drop_lease();
    void revoke(LeaseId lease);
    bool is_own(LeaseId lease) const;
    Duration timeout_of(Kind kind) const;

    void abort_round() override;
    void own_term_ended(bool released) override;

    const Settings settings_;
    std::vector<Request> requests_;
    LeaseId lease_ = 0;
    // Holds the lease of the latest kTake. The key `leader` may still be attached to that lease.
    LeaseId taken_with_ = 0;
    std::optional<Leader> other_leader_;   // another process that leads
    std::optional<Instant> vacant_since_;  // no known leader since then
    Duration takeover_delay_{};
    int failures_ = 0;  // since the last success
    bool informed_ = false;

    // These describe the round in progress.
    std::uint64_t round_ = 0;
    Step step_ = Step::kNone;
    bool changed_ = false;     // the keys changed meanwhile
    Instant lease_sent_at_{};  // when kGrant/kRenew was sent
    // kTake writes this token, provided that the key `token` still has this revision.
    Token token_ = 0;
    std::int64_t token_revision_ = 0;
};

}  // namespace outrider::leadership
