// Implements locks and elections (control/api/election.h). A candidate waits at the node that its client
// called, which watches the preceding key. Nothing in the log depends on that node. If a waiting client
// disconnects, its candidate is withdrawn.
#include <utility>

#include "control/node/api/api_call.h"

namespace outrider::node {
namespace {

// A command whose response is discarded.
class FireAndForget final : public Request {
    void on_applied(const store::Response&) override { delete this; }
    void on_readable() override {}
    void on_lease(std::int64_t) override {}
    void on_members(raft::Refusal) override {}
    void on_refused(const api::Problem&) override { delete this; }
};

}  // namespace

void ApiCall::begin_candidacy() {
    candidate_ = std::get<api::Candidate>(*request_);
    server_.add_stream(*this);
    if (candidate_->lease.value == 0) {
        begin_command({{}, 0, store::LeaseGrantRequest{{}, api::kCandidateTtlSeconds}});
    } else {
        enter();
    }
}

void ApiCall::enter() {
    begin_command({{}, 0, api::enter(*candidate_)});
}

void ApiCall::on_entered(const store::Response& response) {
    if (response.status != store::Status::kOk) {
        candidate_.reset();  // it left nothing behind
        refuse(api::problem_of(response.status));
    } else if (const auto* granted = std::get_if<store::LeaseGrantResponse>(&response.body)) {
        candidate_->lease = granted->id;
        enter();
    } else {
        entered_ = api::entered_at(response);
        if (!waits_for_another()) confirm_turn();
    }
}

// The preceding key is gone on this node. The node may lag, so the candidate's own key may be gone too.
void ApiCall::on_another_gone() {
    if (!waits_for_another()) server_.node().read(*this);
}

// Returns false if the candidate is first in line. A deleted predecessor never comes back.
bool ApiCall::waits_for_another() {
    drop_watches();
    const Node& node = server_.node();
    const auto before = node.store().range(api::before(*candidate_, entered_), node.limits());
    if (before.response.kvs.empty()) return false;
    store::WatchRequest watch;
    watch.range.key = before.response.kvs.front().key;
    watch.no_put = true;
    if (const auto added = server_.add_watch(*this, 0, std::move(watch))) {
        watches_[0] = *added;
    } else {
        on_refused(api::kTooManyRequests);
    }
    return true;
}

// The candidate's lease may have expired while it waited.
void ApiCall::confirm_turn() {
    const Node& node = server_.node();
    store::RangeRequest own;
    own.range.key = candidate_->key();
    const auto found = node.store().range(own, node.limits());
    const auto& kvs = found.response.kvs;
    const api::Candidate candidate = *std::exchange(candidate_, std::nullopt);
    if (kvs.empty() || kvs.front().create_revision != entered_) {
        refuse(api::problem_of(store::Status::kLeaseNotFound));
    } else {
        send(responder().elected(call_, node.store().revision(), candidate, entered_));
    }
}

void ApiCall::withdraw() {
    const auto candidate = std::exchange(candidate_, std::nullopt);
    if (!candidate || candidate->lease.value == 0) return;
    store::Command command;
    command.request = store::DeleteRequest{{candidate->key(), {}}, false};
    server_.node().propose(*new FireAndForget, std::move(command));
}

void ApiCall::send_leader() {
    const Node& node = server_.node();
    const auto found = node.store().range(std::get<store::RangeRequest>(*request_), node.limits());
    if (found.response.kvs.empty()) {
        refuse(api::kElectionNoLeader);
    } else {
        send(responder().leader(node.store().revision(), found.response.kvs.front()));
    }
}

void ApiCall::begin_observation() {
    stream_ = true;
    input_ended_ = true;
    server_.add_stream(*this);
    server_.node().read(*this);
}

// Sends the leader, or its new proclamation, after each change. Of changes in quick succession only the last
// one is sent.
void ApiCall::observe_leader() {
    const Node& node = server_.node();
    const auto& leader = std::get<store::RangeRequest>(*request_);
    if (watches_.empty()) {
        store::WatchRequest watch;
        watch.range = leader.range;
        const auto added = server_.add_watch(*this, 0, std::move(watch));
        if (!added) return fail_stream(api::kTooManyRequests);
        watches_[0] = *added;
    }
    const auto found = node.store().range(leader, node.limits());
    if (found.response.kvs.empty() || found.response.kvs.front().mod_revision == observed_) return;
    observed_ = found.response.kvs.front().mod_revision;
    write_line(responder().observed(node.store().revision(), found.response.kvs.front()));
}

}  // namespace outrider::node
