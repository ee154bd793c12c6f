// Implements the parts that all roles share: step(), terms, and committing and applying entries.
#include "control/raft/core.h"

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "control/raft/quorum.h"

namespace outrider::raft {

namespace {

// The random part of an election deadline is at most this many election timeouts.
constexpr std::uint64_t kSpreadMax = 16;
// After losing its connection to the leader (LeaderGone), a follower waits an extra 1/16 of an election
// timeout, because other voters may have heard from the leader more recently.
constexpr int kContactSkewDivisor = 16;
// The follower then waits for a random time of up to 1/4 of an election timeout.
constexpr int kLeaderGoneJitterDivisor = 4;

}  // namespace

Core::Core(Start start, Instant now)
    : id_(start.id),
      options_(start.options),
      random_(start.seed),
      now_(now),
      hard_state_(start.hard_state),
      hard_state_written_(start.hard_state),
      last_term_with_leader_(start.hard_state.term),
      log_(std::move(start.snapshot), std::move(start.entries)),
      configuration_(log_.configuration()),
      commit_(log_.snapshot().index),
      applied_(commit_),
      leader_heard_(now) {
    require(id_ != kNoNode, "a node has an id");
    require(validate(options_).ok(), "options have been validated");
    require(hard_state_.term >= log_.last_term(), "no entry is of a term that the node has not seen");
    role_ = may_campaign() ? Role::kFollower : Role::kLearner;
    reset_election_deadline();
}

Effects Core::step(Instant now, Event event) {
    require(now >= now_, "time does not go back");
    now_ = now;
    effects_ = Effects{};
    const RoleChange before{role_, hard_state_.term, leader_};
    const Configuration* configuration_before = configuration_.get();

    std::visit([this](auto& what) { on(what); }, event);
    finish(before, configuration_before);
    return std::move(effects_);
}

// Completes the step's effects with everything that follows from the changed state.
void Core::finish(const RoleChange& before, const Configuration* configuration_before) {
    if (hard_state_ != hard_state_written_) {
        effects_.hard_state = hard_state_;
        hard_state_written_ = hard_state_;
    }

    const bool writes = effects_.hard_state || effects_.chunk || effects_.install ||
                        effects_.truncate_after || !effects_.append.empty();
    if (writes) {
        effects_.write = next_write_id();
        log_.written(*effects_.write);
        if (effects_.hard_state) {
            hard_state_write_ = effects_.write;
            hard_state_begun_ = now_;
        }
    }

    for (const LogIndex end = std::min(commit_, log_.durable_index()); applied_ < end;) {
        applied_ = applied_ + 1;
        effects_.apply.push_back(log_.at(applied_));
    }

    if (role_ != before.role || hard_state_.term != before.term || leader_ != before.leader) {
        effects_.role = RoleChange{role_, hard_state_.term, leader_};
    }
    if (configuration_.get() != configuration_before) effects_.configuration = configuration_;
}

WriteId Core::next_write_id() {
    return WriteId{++writes_};
}

std::optional<Instant> Core::next_deadline() const {
    if (role_ == Role::kLearner) return std::nullopt;
    if (role_ != Role::kLeader)
        return hard_state_pending() ? std::nullopt : std::optional(election_deadline_);

    Instant next = heartbeat_due_;
    if (const auto contact = quorum_contact()) next = std::min(next, *contact + options_.election_timeout);
    if (transfer_) next = std::min(next, transfer_->until);
    return next;
}

void Core::on(const Tick& tick) {
    if (role_ == Role::kLeader) {
        tick_leader(tick);
    } else if (role_ != Role::kLearner && !hard_state_pending() && now_ >= election_deadline_) {
        campaign(/*transfer=*/false);
    }
}

void Core::on(Message& message) {
    if (message.to != id_ || message.from == id_ || message.from == kNoNode) return;
    if (!check_term(message)) return;
    std::visit([&](auto& body) { on_body(message, body); }, message.body);
}

// Checks the message's term (thesis 3.3). Returns false if the message must be dropped.
bool Core::check_term(const Message& message) {
    const auto* vote = std::get_if<VoteRequest>(&message.body);
    if (vote != nullptr) {
        // A node with a live leader ignores the request and its term. Otherwise a partitioned candidate would
        // depose that leader (thesis 4.2.3).
        if (!vote->transfer && has_recent_leader()) return false;
        if (vote->pre) return true;  // its handler compares the terms
    }

    const bool from_leader = std::holds_alternative<AppendRequest>(message.body) ||
                             std::holds_alternative<Heartbeat>(message.body) ||
                             std::holds_alternative<SnapshotChunk>(message.body);
    if (message.term > hard_state_.term) {
        become_follower(message.term, from_leader ? message.from : kNoNode);
        return true;
    }
    if (message.term == hard_state_.term) return true;

    // Tell a stale leader about the higher term. The leader might not learn of that term otherwise, because
    // this node may be unable to start an election and send vote requests.
    if (from_leader) send(message.from, StaleTerm{});
    if (vote != nullptr)
        send(message.from, VoteResponse{.pre = false, .granted = false, .asked = message.term});

    // Drop messages from older terms, with two exceptions. A ReadResponse stays valid in later terms, and a
    // pre-vote may be granted by a node that is still in an older term.
    const auto* response = std::get_if<VoteResponse>(&message.body);
    const bool is_pre_vote = response != nullptr && response->pre;
    return std::holds_alternative<ReadResponse>(message.body) || is_pre_vote;
}

void Core::become_follower(Term term, NodeId leader) {
    require(term >= hard_state_.term, "terms never fall");
    const bool was_leader = role_ == Role::kLeader;
    if (term > hard_state_.term) hard_state_ = {term, kNoNode};
    role_ = may_campaign() ? Role::kFollower : Role::kLearner;
    leader_ = leader;

    pre_votes_.clear();
    votes_.clear();
    matched_ = {};
    response_owed_ = false;
    incoming_snapshot_.reset();
    peers_.clear();
    transfer_.reset();

    if (was_leader) refuse_all_reads();
    reset_election_deadline();
}

// A removed voter may still campaign until it knows that its removal is committed. It may be the only node
// whose log is complete enough to win (thesis 4.2.2, figure 4.6). It does not count its own vote.
bool Core::may_campaign() const {
    return voter() || (log_.configuration_index() > commit_ && log_.previous_configuration()->voter(id_));
}

void Core::update_role() {
    if (role_ == Role::kLearner && may_campaign()) {
        role_ = Role::kFollower;
        reset_election_deadline();
    } else if (role_ == Role::kFollower && !may_campaign()) {
        role_ = Role::kLearner;
    }
}

// The random part of the deadline grows with each term that elects no leader. Campaigns then become rarer,
// which gives voters with slow disks time to respond (see election.cc).
void Core::reset_election_deadline() {
    const std::uint64_t leaderless_terms = hard_state_.term.value - last_term_with_leader_.value;
    const auto spread = static_cast<std::int64_t>(std::clamp<std::uint64_t>(leaderless_terms, 1, kSpreadMax));
    election_deadline_ = now_ + options_.election_timeout + jitter(spread * options_.election_timeout);
}

Duration Core::jitter(Duration bound) {
    return Duration(static_cast<std::int64_t>(random_.below(static_cast<std::uint64_t>(bound.count()))));
}

void Core::send(NodeId to, Body body) {
    effects_.send.push_back({id_, to, hard_state_.term, std::move(body)});
}

void Core::append(Entry entry) {
    effects_.append.push_back(entry);
    const bool changes = entry.type == EntryType::kConfiguration;
    log_.append(std::move(entry));
    if (changes) refresh_configuration(log_.last_index());  // new peers get this entry
}

void Core::advance_commit(LogIndex commit) {
    if (commit <= commit_) return;
    require(commit <= log_.last_index(), "the commit index must not exceed the last index");
    if (role_ == Role::kLeader) {
        for (LogIndex index = commit_ + 1; index <= commit; index = index + 1) {
            uncommitted_bytes_ -= log_.at(index).bytes();
        }
    }
    commit_ = commit;
    update_role();
}

std::size_t Core::majority() const {
    return majority_of(configuration().voters());
}

void Core::on(const Persisted& persisted) {
    log_.persisted(persisted.write);
    if (hard_state_write_ && *hard_state_write_ <= persisted.write) {
        hard_state_write_.reset();
        // Vote requests and responses were held back until this write was durable, so the election timeout
        // starts now.
        if (leader_ == kNoNode) reset_election_deadline();
        if (role_ == Role::kCandidate) {
            // Extend the deadline by the time that this node's vote took to persist, because the other
            // voters' disks may be just as slow. The extension is capped, because a long stall of this disk
            // says little about theirs.
            const auto wait_max = static_cast<std::int64_t>(kSpreadMax) * options_.election_timeout;
            election_deadline_ += std::min<Duration>(now_ - hard_state_begun_, wait_max);
            votes_.push_back(id_);
            count_votes();
        }
    }
    if (role_ == Role::kLeader) {
        maybe_commit();
    } else if (response_owed_) {
        send_append_response(/*allow_partial=*/true);
    }
}

void Core::on(const Compact& compact) {
    require(compact.snapshot <= applied_, "a snapshot covers applied entries only");
    // A newer snapshot from the leader may have been installed in the meantime.
    if (compact.snapshot < log_.snapshot().index) return;
    log_.compact(compact.snapshot, compact.first_kept);
}

// Brings the next campaign forward, because the connection to the leader has ended. Voters refuse to vote for
// an election timeout after they last heard from the leader, so the campaign still waits for that time and a
// small margin. Jitter keeps two followers from campaigning at the same time.
void Core::on(const LeaderGone& gone) {
    if (role_ != Role::kFollower || gone.leader == kNoNode || gone.leader != leader_) return;

    leader_gone_ = true;
    const Duration timeout = options_.election_timeout;
    const Instant soon = std::max(leader_heard_ + timeout, now_) + timeout / kContactSkewDivisor +
                         jitter(timeout / kLeaderGoneJitterDivisor);
    election_deadline_ = std::min(election_deadline_, soon);
}

LogIndex Core::low_water_mark() const {
    LogIndex low = log_.last_index();
    for (const Progress& peer : peers_) {
        if (peer.state() == Progress::State::kReplicate) low = std::min(low, peer.match());
    }
    return low;
}

const char* to_string(Role role) {
    switch (role) {
        case Role::kFollower:
            return "follower";
        case Role::kPreCandidate:
            return "pre-candidate";
        case Role::kCandidate:
            return "candidate";
        case Role::kLeader:
            return "leader";
        case Role::kLearner:
            return "learner";
    }
    return "unknown";
}

}  // namespace outrider::raft
