// Elects a leader in a group that has a quorum. The leader is the process that wrote the key `leader` under
// its own lease. Pure.
//
// After each input the caller sends the Requests to the quorum, and returns each response with the request's
// round. It calls on_watch_event() when the keys change, and on_time() at wake_at().
//
// A round renews the lease, if there is one, and then reads the keys. So a process leads only if the key is
// attached to the lease that it has just renewed. This also resolves a kTake without a response, which may
// take effect later. If there is no leader, the round writes both keys in one transaction, provided that
// `leader` is absent and `token` is unchanged.
//
// A lease that was released or has expired is never reused, whatever the response was. If `leader` is still
// attached to it, the process revokes it again, because a quorum that restarts resets its leases to their
// full time.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "control/leadership/candidacy.h"

namespace outrider::leadership {

using LeaseId = std::int64_t;  // 0: none

// Holds the values of a group's keys.
struct Keys {
    std::optional<Leader> leader;
    LeaseId lease = 0;  // to which `leader` is attached
    Token token = 0;    // the highest one so far
    std::int64_t token_revision = 0;
};

struct Request {
    enum class Kind : std::uint8_t {
        kRead,    // completes with on_keys()
        kGrant,   // grants this id; on_leased()
        kRenew,   // on_leased()
        kTake,    // writes both keys; on_taken()
        kRevoke,  // the response is ignored
    };
    Kind kind{};
    std::uint64_t round = 0;
    LeaseId lease = 0;
    Leader leader{};                  // kTake: what to write
    std::int64_t token_revision = 0;  // kTake: as read; 0: absent
    Duration timeout{};               // then on_failed()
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
    KeyElection(Settings settings, std::uint64_t seed, Instant now);

    void on_time(Instant now, WallTime wall) override;
    Instant wake_at() const override;
    std::vector<Request> take_requests();

    // Sets how long leadership must be vacant before this process takes it, which gives the preferred member
    // a head start.
    void set_takeover_delay(Duration takeover_delay, Instant now);
    // Reports a watch event for `leader`. The event may be stale, so this process takes leadership only in a
    // round.
    void on_watch_event(const std::optional<Leader>& leader, LeaseId lease, Instant now);
    void on_keys(std::uint64_t round, const Keys& keys, Instant now, WallTime wall);
    // `held` is false if the quorum no longer has this lease.
    void on_leased(std::uint64_t round, bool held, Instant now);
    // `written` is false if the keys had changed since the read.
    void on_taken(std::uint64_t round, bool written, Instant now);
    // The quorum did not respond. The request may have taken effect, or may do so later.
    void on_failed(std::uint64_t round, Instant now);
    // The quorum refused a write. The lease may be the reason, so the next attempt uses a new one.
    void on_refused(std::uint64_t round, Instant now);

    std::optional<Leader> leader(Instant now) const override;
    // True once the quorum has responded.
    bool informed() const { return informed_; }

  private:
    using Kind = Request::Kind;
    enum class Step : std::uint8_t { kNone, kRenewing, kReading, kGranting, kTaking };

    bool expects(std::uint64_t round, Instant now);
    void send_request(Kind kind);
    void follow(const std::optional<Leader>& leader, bool own);
    void take();
    void win(Token token);
    void end_round(Duration delay_min, Duration delay_max);
    void back_off();
    void drop_lease();
    void revoke(LeaseId lease);
    bool is_own(LeaseId lease) const;
    Duration timeout_of(Kind kind) const;

    void abort_round() override;
    void lead_ended(bool released) override;

    const Settings settings_;
    std::vector<Request> requests_;
    LeaseId lease_ = 0;
    LeaseId taken_with_ = 0;             // of the latest kTake
    std::optional<Leader> heard_;        // another process that leads
    std::optional<Instant> free_since_;  // no known leader since then
    Duration takeover_delay_{};
    int failures_ = 0;  // since the last success
    bool informed_ = false;

    // These describe the round in progress.
    std::uint64_t round_ = 0;
    Step step_ = Step::kNone;
    bool changed_ = false;  // the keys changed meanwhile
    Instant leased_{};      // when kGrant/kRenew was sent
    Token token_ = 0;       // of kTake
    std::int64_t token_revision_ = 0;
};

}  // namespace outrider::leadership
