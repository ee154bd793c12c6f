// Implements elections (thesis 3.4), with pre-vote (9.6), leader stickiness (4.2.3) and transfer (3.10).
//
// If a disk sync takes longer than an election timeout, every vote arrives late. These rules ensure that a
// leader is still elected:
//   * A node does not campaign while its term or vote is being persisted (hard_state_pending), because its
//     requests would wait for the disk too.
//   * A candidate extends its deadline by the time that its own vote took to persist.
//   * Votes of the current term still count during the pre-vote for the next term (has_open_candidacy).
//   * After each term without a leader, a node draws its random election delay from a longer range. Campaigns
//     become rarer, so candidates with fast disks do not keep raising the term before slow voters respond.
#include <algorithm>

#include "base/contains.h"
#include "control/raft/core.h"

namespace outrider::raft {

bool Core::has_recent_leader() const {
    return role_ == Role::kLeader || now_ < leader_heard_ + options_.election_timeout;
}

// Starts a pre-vote. If `transfer` is true, the leader has asked for the election, so the pre-vote is
// skipped.
void Core::campaign(bool transfer) {
    if (!may_campaign()) return;

    // The votes of the current term stay valid during the pre-vote (has_open_candidacy).
    std::vector<NodeId> granted = std::move(votes_);
    become_follower(hard_state_.term, kNoNode);  // resets the previous role
    if (transfer) {
        request_votes(/*pre=*/false, /*transfer=*/true);
        return;
    }

    pre_votes_.assign(1, id_);
    votes_ = std::move(granted);
    request_votes(/*pre=*/true, /*transfer=*/false);
}

void Core::request_votes(bool pre, bool transfer) {
    role_ = pre ? Role::kPreCandidate : Role::kCandidate;
    if (!pre) {
        // The node counts its own vote only once that vote is on disk (see the Persisted event). Otherwise a
        // sole voter could lead a term that it forgets in a crash.
        pre_votes_.clear();
        votes_.clear();
        hard_state_ = {{hard_state_.term.value + 1}, id_};
    }

    reset_election_deadline();
    // Retry the pre-vote soon, because it may be refused by a voter that heard from the leader more recently
    // than this node did. Retrying a pre-vote is always safe.
    const Duration retry_delay = options_.election_timeout / 4;
    if (pre && leader_gone_) election_deadline_ = now_ + retry_delay + jitter(retry_delay);

    for (const Member& member : configuration().members) {
        if (!member.voter || member.id == id_) continue;
        send(member.id, VoteRequest{pre, transfer, log_.last_index(), log_.last_term()});
    }
    count_votes();
}

void Core::count_votes() {
    const auto is_majority = [this](const std::vector<NodeId>& granted) {
        const auto votes = std::count_if(granted.begin(), granted.end(),
                                         [this](NodeId id) { return configuration().voter(id); });
        return static_cast<std::size_t>(votes) >= majority();
    };
    if (has_open_candidacy() && is_majority(votes_)) {
        become_leader();
    } else if (role_ == Role::kPreCandidate && is_majority(pre_votes_)) {
        request_votes(/*pre=*/false, /*transfer=*/false);
    }
}

// Returns whether votes of the current term can still elect this node. The votes stay valid even after the
// candidate has timed out and begun a pre-vote for the next term. This is safe because a pre-vote changes
// neither the node's term nor its log, and no voter votes twice in a term. Any event that does change the
// term or the log also discards the votes.
bool Core::has_open_candidacy() const {
    return role_ == Role::kCandidate || (role_ == Role::kPreCandidate && !votes_.empty());
}

void Core::on_body(const Message& message, const VoteRequest& request) {
    // The voter's log must not be more complete than the candidate's (3.6.1).
    const bool up_to_date = request.last_term != log_.last_term() ? request.last_term > log_.last_term()
                                                                  : request.last_index >= log_.last_index();
    if (request.pre) {
        const Term asked{message.term.value + 1};
        const bool would_vote = up_to_date && asked > hard_state_.term;
        send(message.from, VoteResponse{.pre = true, .granted = would_vote, .asked = asked});
        return;
    }

    // A learner votes as well, because it may not have received the entry that promoted it.
    const bool is_not_campaigning = role_ == Role::kFollower || role_ == Role::kLearner;
    const bool vote_is_available = hard_state_.vote == kNoNode || hard_state_.vote == message.from;
    const bool granted = up_to_date && is_not_campaigning && vote_is_available;
    if (granted) {
        hard_state_.vote = message.from;
        reset_election_deadline();
    }
    send(message.from, VoteResponse{.pre = false, .granted = granted, .asked = message.term});
}

void Core::on_body(const Message& message, const VoteResponse& response) {
    const bool is_for_this_term = response.asked == term();
    const bool awaited = response.pre
                             ? role_ == Role::kPreCandidate && response.asked.value == term().value + 1
                             : has_open_candidacy() && is_for_this_term;
    if (!awaited || !response.granted) return;

    std::vector<NodeId>& granted = response.pre ? pre_votes_ : votes_;
    if (contains(granted, message.from)) return;
    granted.push_back(message.from);
    count_votes();
}

void Core::on_body(const Message& message, const TimeoutNow&) {
    if (message.from != leader_) return;  // the term is already checked
    campaign(/*transfer=*/true);
}

void Core::become_leader() {
    role_ = Role::kLeader;
    leader_ = id_;
    last_term_with_leader_ = term();
    leader_gone_ = false;
    pre_votes_.clear();
    votes_.clear();
    round_ = 0;

    uncommitted_bytes_ = 0;
    for (LogIndex index = commit_ + 1; index <= log_.last_index(); index = index + 1) {
        uncommitted_bytes_ += log_.at(index).bytes();
    }

    refresh_configuration(log_.last_index() + 1);
    term_start_ = log_.last_index() + 1;
    append_as_leader(next_entry(EntryType::kNoop));
    heartbeat_due_ = now_ + options_.heartbeat;
    broadcast_append();
    maybe_commit();
}

}  // namespace outrider::raft
