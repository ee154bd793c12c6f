// Transfers leadership at an operator's request: `transfer` at any member, and /health/fail. Pure.
//
// A transfer travels in the members' statuses:
//   1. The requester publishes a TransferRequest for the current leader's token.
//   2. The leader offers it. The requester and the target confirm the offer, which proves that the request is
//      still wanted and that the target runs. No client's request has been paused so far.
//   3. The leader accepts and hands over. It releases once the others know of the target.
//   4. The others hold back, so the target wins. They stand again after a bounded time.
// A member that has both roles skips its own steps. Raft's TimeoutNow (Ongaro, 2014, section 3.10) is
// similar.
//
// A failed member transfers its lead, and tries again after a refusal. It stands only as the last resort,
// because a failed leader serves clients better than no leader.
//
// Invariants:
//   * a request begins at most one hand-over, and only in the term for which it was made
//   * a request that its requester has cancelled before the offer begins none
//   * the lease never depends on this class: it only begins hand-overs, and delays campaigns and releases
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <string>

#include "base/random.h"
#include "base/time.h"
#include "control/leadership/member_status.h"

namespace outrider::leadership {

// Holds an operator's command.
struct TransferCommand {
    std::string to{};  // empty: any member
    bool force = false;
    bool waits = false;  // for the next leader
};

struct TransferResult {
    std::string failure{};  // empty: success
    // The member that leads now. Empty if the command did not wait.
    std::string leader{};
    Token token = 0;
};

class Transfers {
  public:
    struct Input {
        const MemberStatuses& others;
        // False for a backend without statuses. Its leader accepts a transfer once it has a successor.
        bool has_statuses = true;
        bool has_successor = true;
        bool delivered = true;  // see ElectionBackend::status_delivered()
        bool willing = false;   // may lead, unless failed
        std::string leader{};
        Token token = 0;  // 0: no leader is known
        bool leads = false;
        bool hands_over = false;
    };
    struct Decision {
        bool hands_over = false;  // begin a planned hand-over
        bool campaigns = false;   // stop standing aside
        std::optional<TransferResult> result{};
        std::string warning{};  // for the log
    };

    Transfers(std::string self, Duration lease, std::uint64_t seed)
        : self_(std::move(self)), lease_(lease), random_(seed) {}

    // Call it after each change of the input, after each of the four calls below, and at wake_at().
    Decision step(const Input& input, Instant now);
    Instant wake_at() const { return wake_at_; }

    // Returns the result if it is known at once. Otherwise one later step() has it.
    std::optional<TransferResult> request(const TransferCommand& command, const Input& input, Instant now);
    void set_failed(bool failed);
    // At the leader, names the successor of a hand-over that the caller begins. If that member does not take
    // over, this one stands after all others.
    void name_successor(const std::string& to, Token token);
    // At the leader, ends the accepted transfer. The caller lets the term go on.
    void refuse(const std::string& reason, Instant now);

    // These four describe the latest step().
    void describe(MemberStatus& status) const;
    // False while this member leaves the lead to another one.
    bool stands() const { return stands_; }
    // False while the others may not know the successor yet.
    bool may_release(Instant now) const { return announced_ || now >= announce_until_; }
    // True while an operator forces this member to lead.
    bool forced() const { return named_ && named_->force && named_->to == self_; }

    // Returns the transfer that this leader has accepted.
    std::optional<TransferRequest> accepted() const;
    // True while a hand-over waits for Input::has_successor.
    bool seeks_successor() const { return failed_ || own_; }
    bool failed() const { return failed_; }

  private:
    using Stage = TransferReply::Stage;
    struct OwnRequest {
        TransferRequest request;
        std::string leader;  // at the time of the request
        bool waits = false;
        bool by_operator = true;  // false: /health/fail
        bool offered = false, accepted = false;
        Instant deadline{};
        std::optional<Instant> vacant_since{};
    };

    // These act for the requester.
    void begin_request(const TransferCommand& command, const Input& input, Instant now);
    std::optional<TransferResult> follow_request(const Input& input, Instant now);
    std::optional<TransferResult> await_successor(const Input& input, Instant now);
    void step_down_if_failed(const Input& input, Instant now);
    void end_request(TransferResult result, Instant now, Decision& out);
    // These act for the leader.
    void respond(const Input& input, Instant now, Decision& out);
    void take_next_request(const Input& input, Instant now);
    void consider(const Input& input, Instant now, Decision& out);
    std::string objection(const Input& input) const;
    std::string unconfirmed(const Input& input) const;
    bool still_wanted(const Input& input) const;
    // Every member does this.
    void learn_successor(const Input& input, Instant now, Decision& out);
    bool holds_back(const Input& input, Instant now);
    std::uint64_t confirmation(const Input& input) const;

    const TransferReply* reply_of(const std::string& member, const Input& input) const;
    bool may_lead(const std::string& member, const Input& input) const;
    bool another_may_lead(const Input& input) const;
    bool leader_is_certain(const Input& input) const;
    bool first_sight(std::uint64_t id);
    // Returns whether `at` has come. If not, step() is due then.
    bool reached(Instant at, Instant now);

    const std::string self_;
    const Duration lease_;
    Random random_;
    Instant wake_at_ = Instant::max();

    std::optional<OwnRequest> own_;
    bool failed_ = false;
    Instant step_down_at_{};  // a failed leader's next transfer
    Duration step_down_backoff_{};

    std::optional<TransferReply> reply_;
    std::string requester_;  // of reply_
    Instant replied_at_{};   // when its stage began
    bool announced_ = true;
    Instant announce_until_{};
    std::deque<std::uint64_t> seen_;  // the latest ids

    std::optional<TransferRequest> named_;  // the successor to wait for
    // These two belong to the latest accepted reply, so that none counts twice.
    std::uint64_t named_id_ = 0;
    Token named_term_ = 0;
    std::optional<Token> stepped_down_;   // by name_successor()
    std::optional<Instant> named_since_;  // the former leader is gone
    std::optional<Instant> vacant_since_;
    std::uint64_t confirms_ = 0;
    Token leads_ = 0;
    bool stands_ = true;
};

}  // namespace outrider::leadership
