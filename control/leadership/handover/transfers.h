// Transfers leadership at an operator's request: by `outrider ctl leadership transfer` at any member, or by
// /health/fail. The requester is the member that got the command, and the target is the member that should
// lead next. Pure.
//
// A transfer travels in the members' statuses:
//   1. The requester publishes a TransferRequest for the current leader's token.
//   2. The leader offers it. The requester and the target confirm the offer, which proves that the request is
//      still wanted and that the target runs. Client requests have not been paused yet.
//   3. The leader accepts and hands over. It releases the lease once the other members know the target.
//   4. The other members delay their campaigns for a bounded time, so the target wins.
// A member with several of these roles sends itself no messages. Raft's TimeoutNow is similar (Ongaro, 2014,
// section 3.10).
//
// A member counts as failed between /health/fail and /health/ok. A failed leader transfers leadership, and
// tries again after a refusal. A failed member still campaigns as the last resort, because a failed leader
// serves clients better than no leader.
//
// A leader that has lost access to its idempotency key store also transfers leadership, but only to a member
// whose store works (store_health.h). In an election, a member whose store fails gives the others a short
// head start.
//
// Invariants:
//   * a request begins at most one handover, and only in the term for which it was made
//   * a request that is canceled before the offer does not begin a handover
//   * the lease never depends on this class: it only begins handovers, and delays campaigns and releases
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <string>

#include "base/random.h"
#include "base/time.h"
#include "control/leadership/handover.h"
#include "control/leadership/member_status.h"

namespace outrider::leadership {

// Holds an operator's command.
struct TransferCommand {
    std::string to{};    // empty: any member
    bool force = false;  // see TransferRequest::force

    // If true, the result comes when the next leader is known. Otherwise it comes when the leader
    // accepts the transfer.
    bool waits = false;
};

struct TransferResult {
    std::string failure{};  // empty: success

    // These name the member that leads now. They are empty and 0 if the command did not wait, or no
    // leader is known.
    std::string leader{};
    Token token = 0;
};

class Transfers {
  public:
    // Describes the group as this member sees it at one step.
    struct Input {
        const MemberStatuses& others;

        // False for a backend that carries no statuses. The leader then accepts a transfer once
        // `has_successor` is true.
        bool has_statuses = true;

        bool has_successor = true;
        bool delivered = true;  // see ElectionBackend::status_delivered()
        // True if this member could lead, apart from /health/fail.
        bool wants_to_lead = false;
        std::string leader{};
        Token token = 0;          // 0: no leader is known
        bool leads = false;       // this member is that leader
        bool hands_over = false;  // its handover has begun
    };

    // Lists what the caller must do after a step.
    struct Decision {
        bool hands_over = false;                 // begin a planned handover
        bool campaigns = false;                  // call Candidacy::invite()
        std::optional<TransferResult> result{};  // of the pending request()
        std::string warning{};                   // for the log
    };

    // `self` is this member's name. `seed` determines the ids of requests, and must differ between processes.
    Transfers(std::string self, Duration lease, std::uint64_t seed)
        : self_(std::move(self)), lease_(lease), random_(seed) {}

    // Call it after each change of the input and at wake_at(). Also call it after request(), set_failed(),
    // name_successor() and refuse().
    Decision step(const Input& input, Instant now);

    // Returns Instant::max() if nothing is pending.
    Instant wake_at() const { return wake_at_; }

    // Begins an operator's transfer. Returns the result if it is known at once, for example a failure because
    // another handover is in progress. Otherwise returns nullopt, and a later step() has the result.
    std::optional<TransferResult> request(const TransferCommand& command, const Input& input, Instant now);

    // Takes true for /health/fail, and false for /health/ok.
    void set_failed(bool failed);

    // Call it before each step().
    void set_store(StoreState store) { store_ = store; }

    // Makes `to` the target of a handover that the caller has begun in its term `token`. If `to` does not
    // take over, this member campaigns after all others. Does nothing during an accepted transfer.
    void name_successor(const std::string& to, Token token);

    // Refuses the transfer that this leader has offered or accepted, and sends `reason` to the requester. The
    // caller must cancel its handover.
    void refuse(const std::string& reason, Instant now);

    // Writes this member's request, reply and confirmation into `status`, and clears `may_lead` if the member
    // is failed.
    void describe(MemberStatus& status) const;

    // Returns false while this member must not campaign, because another member should lead.
    bool may_campaign() const { return may_campaign_; }

    // Returns false while the leader must keep its lease, because the other members may not know
    // the target yet.
    bool may_release(Instant now) const { return announced_ || now >= announce_until_; }

    // True while an operator forces this member to lead.
    bool forced() const { return awaited_ && awaited_->force && awaited_->to == self_; }

    // Returns the transfer that this member has accepted in its current term, if any.
    std::optional<TransferRequest> accepted() const;

    // Returns the successor that a backend without statuses must look for (Input::has_successor).
    Wanted wanted() const;

    bool failed() const { return failed_; }

  private:
    using Stage = TransferReply::Stage;

    enum class Cause : std::uint8_t { kCommand, kHealthFail, kLostStore };

    // Tracks the transfer of which this member is the requester.
    struct OwnRequest {
        TransferRequest request;
        std::string leader;  // when the request began
        bool waits = false;
        Cause cause = Cause::kCommand;
        bool offered = false;
        bool accepted = false;
        Instant deadline{};
        std::optional<Instant> vacant_since{};
    };

    // These act for the requester.
    void begin_request(const TransferCommand& command, const Input& input, Instant now);
    std::optional<TransferResult> follow_request(const Input& input, Instant now);
    // Acts like follow_request(), once the term for which the request was made has ended.
    std::optional<TransferResult> await_successor(const Input& input, Instant now);
    void step_down_if_failed(const Input& input, Instant now);
    void step_down_without_store(const Input& input, Instant now, Decision& out);
    void end_request(TransferResult result, Instant now, Decision& out);

    // These act for the leader.
    void respond(const Input& input, Instant now, Decision& out);
    bool reply_is_obsolete(const Input& input, Instant now);
    void take_next_request(const Input& input, Instant now);
    void decide_offer(const Input& input, Instant now, Decision& out);
    std::string objection(const Input& input) const;
    std::string unconfirmed(const Input& input) const;
    // True while the requester still publishes the request in reply_.
    bool still_wanted(const Input& input) const;

    // These act for every member.
    void learn_successor(const Input& input, Instant now, Decision& out);
    bool delays_campaign(const Input& input, Instant now);
    bool gives_head_start(const Input& input, Instant now);
    std::uint64_t confirmation(const Input& input) const;

    // Never returns 0, which means no request.
    std::uint64_t new_request_id() { return random_.next() | 1; }

    const TransferReply* reply_of(const std::string& member, const Input& input) const;
    bool may_lead(const std::string& member, const Input& input) const;
    bool another_may_lead(const Input& input) const;
    bool leader_is_certain(const Input& input) const;

    // Remembers a request's id, and returns true if the id is new.
    bool remember_id(std::uint64_t id);

    // Returns true if `at` has passed. Otherwise makes sure that wake_at() is no later than `at`.
    bool deadline_passed(Instant at, Instant now);

    const std::string self_;
    const Duration lease_;
    Random random_;
    Instant wake_at_ = Instant::max();

    std::optional<OwnRequest> own_transfer_;
    bool failed_ = false;
    Instant step_down_at_{};  // a failed leader's next transfer
    Duration step_down_backoff_{};

    StoreState store_ = StoreState::kUnproven;
    bool seeks_store_ = false;  // wants a successor with one
    std::optional<Instant> head_start_since_;

    std::optional<TransferReply> reply_;
    // These say which member made the request in reply_, and when that request was offered or refused.
    std::string requester_;
    Instant replied_at_{};

    // The leader keeps its lease until the other members know the target, or until the deadline.
    bool announced_ = true;
    Instant announce_until_{};

    // Holds the ids of the latest requests, so that no request is handled twice.
    std::deque<std::uint64_t> seen_ids_;

    // Holds the transfer whose target this member waits for.
    std::optional<TransferRequest> awaited_;

    // These identify the latest accepted reply, so that no reply is handled twice.
    std::uint64_t awaited_id_ = 0;
    Token awaited_term_ = 0;

    std::optional<Token> stepped_down_;     // term ended by name_successor()
    std::optional<Instant> awaited_since_;  // when the former term ended
    std::optional<Instant> vacant_since_;
    std::uint64_t confirms_ = 0;  // see MemberStatus::confirms
    Token leads_ = 0;             // see MemberStatus::leads
    bool may_campaign_ = true;
};

}  // namespace outrider::leadership
