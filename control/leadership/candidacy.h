// Tracks whether a sidecar wants to lead its group, and whether it does. Pure.
//
// Three subclasses decide who leads: Election by the members' votes, KeyElection by keys in a quorum, and
// LeaseElection by a Kubernetes Lease. All acquire and renew leadership in rounds.
//
// All instants use CLOCK_BOOTTIME, which keeps running while the machine sleeps. `wall` is used only for
// tokens.
//
// Invariants, with clocks that differ in speed by at most 5 %:
//   * at most one process of a group has lead() with `until` in the future
//   * a process that begins to lead has a higher token than all before it, unless state was lost
//     (see hybrid_clock.h)
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "base/random.h"
#include "base/time.h"
#include "control/leadership/hand_over.h"
#include "control/leadership/hybrid_clock.h"
#include "control/leadership/message.h"

namespace outrider::leadership {

enum class State : std::uint8_t { kAside, kFollowing, kLeading, kReleasing };

struct Leader {
    std::string name;
    std::string host;  // see ElectionBackend::address_of()
    std::uint16_t port = 0;
    Token token = 0;
    Instant since{};
    Instant until{};  // lease end; Instant::max(): unknown
};

// Returns the maximum drift between two clocks within `time`.
inline Duration drift(Duration time) {
    return time / 20;
}

class Candidacy {
  public:
    virtual ~Candidacy() = default;

    virtual void on_time(Instant now, WallTime wall) = 0;
    // Returns when on_time() is due.
    virtual Instant wake_at() const = 0;
    // The member that leads, as far as this process knows. It may be this process.
    virtual std::optional<Leader> leader(Instant now) const = 0;

    // Starts as false. A sidecar with an unhealthy application does not lead, and releases leadership if it
    // has it. An operator or a wrapper that withdraws a working application passes kPlanned.
    void set_healthy(bool healthy, Instant now, HandOver kind = HandOver::kUrgent);
    // Starts as true. While it is false, this process begins no campaign, because another member should lead.
    // It does not affect a leader, or state().
    void set_eligible(bool eligible, Instant now);
    // Releases leadership permanently, because the process is stopping.
    void drain(Instant now);
    // Releases leadership and does not campaign for a second. Returns false if this process does not lead.
    bool transfer(Instant now, HandOver kind = HandOver::kPlanned);
    // Lets the term go on. Returns false if the hand-over has another reason than a planned transfer.
    bool cancel_transfer();
    // Ends the pause after a transfer, because the lead is transferred back to this process.
    void invite(Instant now);
    // Reports a token that the application knows. A leader with a lower token releases, and the next token is
    // higher.
    void outdated(Token token, Instant now);
    // In kReleasing, reports that no request of this leader is in flight, so the next leader may start.
    void on_quiesced(Instant now);
    // In kReleasing, reports that a request does not finish. Renewals stop, and leadership ends with the
    // lease.
    void on_stuck(Instant now);

    State state() const;
    // Has a value exactly in kReleasing. A planned hand-over may become urgent, but never the reverse.
    std::optional<HandOver> hand_over() const { return hand_over_; }
    // True if this process would campaign, at the latest after a short pause.
    bool willing() const { return healthy_ && !draining_; }
    // If this process leads, even in kReleasing, returns its token and until when it may admit requests.
    std::optional<Leader> lead(Instant now) const;

  protected:
    // This jitter spares most elections a second candidate. Progress does not depend on it.
    static constexpr Duration kTryWithin = std::chrono::milliseconds(20);

    Candidacy(Token known, std::uint64_t seed, Instant now)
        : random_(seed), now_(now), tokens_(known), try_at_(now) {}

    // Abandons the round in progress, if any.
    virtual void abort_round() = 0;
    // Called after lead_ is reset. With `released` the lease is still running, so the other members must be
    // notified.
    virtual void lead_ended(bool released) = 0;
    // Schedules the next round after a random delay within these bounds. An override may delay it further.
    virtual void try_after(Duration delay_min, Duration delay_max);

    bool may_lead() const { return healthy_ && !draining_ && now_ >= aside_until_; }
    void end_lead(bool released);

    Random random_;
    Instant now_{};  // of the latest input
    HybridClock tokens_;
    std::optional<Leader> lead_;
    bool renews_ = true;  // false: let the lease expire
    bool healthy_ = false, draining_ = false;
    bool eligible_ = true;
    Instant aside_until_{};
    Instant try_at_{};  // the next round

  private:
    void step_down(HandOver kind);

    std::optional<HandOver> hand_over_;
    bool transferring_ = false;
};

}  // namespace outrider::leadership
