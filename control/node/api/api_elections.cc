// Serves the calls of locks and elections that wait (control/api/election.h). A candidate waits at the node
// that its client called, which watches the preceding key. Nothing in the log depends on that node. If a
// waiting client disconnects, its candidate is withdrawn.
#include <utility>

#include "control/node/api/handlers.h"
#include "control/node/api/watch_set.h"

namespace outrider::node {
namespace {

// A command whose response is discarded.
class FireAndForget final : public Request {
    void on_applied(const store::Response&) override { delete this; }
    void on_refused(const api::Problem&) override { delete this; }
};

// Waits on one watch, for as long as the client stays.
class ElectionCall : public BufferedCall, private WatchSet::Listener {
  public:
    using BufferedCall::BufferedCall;

  protected:
    void release() override { watches_.clear(); }

    WatchSet watches_{server_, client_, *this};

  private:
    void on_response_drained() final { watches_.resume(); }
    // A call that sends nothing would never notice that its client has gone.
    void on_client_ended() final {
        if (request_ && active()) abort();
    }
};

// Serves Lock and Campaign: grants a lease if needed, writes the candidate's key, and waits for its turn.
class CampaignCall final : public ElectionCall {
  public:
    using ElectionCall::ElectionCall;

  private:
    void run() override;
    void on_applied(const store::Response& response) override;
    void on_batch(std::int64_t, const store::WatchBatch&) override;
    void on_readable() override { confirm_turn(); }
    void stop() override { refuse(api::kStopped); }
    void release() override;

    api::Candidate& candidate() { return std::get<api::Candidate>(*request_); }
    void propose(store::Command command);
    bool wait_for_predecessor();
    void confirm_turn();

    store::Revision entered_;  // the key's create revision
    // The candidate's key may exist, but the client has no result. It must not block the other candidates.
    bool must_withdraw_ = false;
};

void CampaignCall::run() {
    server_.add_stream(*this);
    if (candidate().lease.value == 0)
        return propose({{}, 0, store::LeaseGrantRequest{{}, api::kCandidateTtlSeconds}});
    propose({{}, 0, api::enter(candidate())});
}

void CampaignCall::propose(store::Command command) {
    const store::Status status = admit(command);
    if (status != store::Status::kOk) return refuse(api::problem_of(status));
    must_withdraw_ = candidate().lease.value != 0;
    node().propose(*this, std::move(command));
}

void CampaignCall::on_applied(const store::Response& response) {
    if (response.status != store::Status::kOk) {
        must_withdraw_ = false;
        refuse(api::problem_of(response.status));
    } else if (const auto* granted = std::get_if<store::LeaseGrantResponse>(&response.body)) {
        candidate().lease = granted->id;
        propose({{}, 0, api::enter(candidate())});
    } else {
        entered_ = api::entered_at(response);
        if (!wait_for_predecessor()) confirm_turn();
    }
}

// The preceding key is gone on this node. The node may lag, so the candidate's own key may be gone too.
void CampaignCall::on_batch(std::int64_t, const store::WatchBatch&) {
    if (!wait_for_predecessor()) node().read(*this);
}

// Returns false if the candidate is first in line. A deleted predecessor never comes back.
bool CampaignCall::wait_for_predecessor() {
    watches_.clear();
    const auto before = node().store().range(api::before(candidate(), entered_), node().limits());
    if (before.response.kvs.empty()) return false;
    store::WatchRequest watch;
    watch.range.key = before.response.kvs.front().key;
    watch.no_put = true;
    if (!watches_.add(0, std::move(watch))) refuse(api::kTooManyRequests);
    return true;
}

// The candidate's lease may have expired while it waited.
void CampaignCall::confirm_turn() {
    must_withdraw_ = false;
    store::RangeRequest own;
    own.range.key = candidate().key();
    const auto found = node().store().range(own, node().limits());
    const auto& kvs = found.response.kvs;
    if (kvs.empty() || kvs.front().create_revision != entered_)
        return refuse(api::problem_of(store::Status::kLeaseNotFound));
    respond(responder().elected(call_, node().store().revision(), candidate(), entered_));
}

void CampaignCall::release() {
    ElectionCall::release();
    if (!must_withdraw_) return;
    node().propose(*new FireAndForget, {{}, 0, store::DeleteRequest{{candidate().key(), {}}, false}});
}

// Sends the leader, or its new proclamation, after each change. Of changes in quick succession only the last
// one is sent.
class ObserveCall final : public ElectionCall {
  public:
    using ElectionCall::ElectionCall;

  private:
    void run() override {
        server_.add_stream(*this);
        node().read(*this);
    }
    void on_readable() override { observe(); }
    void on_batch(std::int64_t, const store::WatchBatch&) override { observe(); }
    void on_refused(const api::Problem& problem) override { end_stream(api::refuse(problem)); }
    void observe();

    store::Revision observed_;  // leader revision last sent
};

void ObserveCall::observe() {
    const auto& leader = std::get<store::RangeRequest>(*request_);
    // The watch is missing at first, and after a compaction has cancelled it.
    if (watches_.all().empty()) {
        store::WatchRequest watch;
        watch.range = leader.range;
        if (!watches_.add(0, std::move(watch))) return on_refused(api::kTooManyRequests);
    }
    const auto found = node().store().range(leader, node().limits());
    if (found.response.kvs.empty() || found.response.kvs.front().mod_revision == observed_) return;
    observed_ = found.response.kvs.front().mod_revision;
    write(responder().observed(node().store().revision(), found.response.kvs.front()));
}

}  // namespace

ApiCall* new_campaign_call(CallSetup setup) {
    return new CampaignCall(std::move(setup));
}

ApiCall* new_observe_call(CallSetup setup) {
    return new ObserveCall(std::move(setup));
}

}  // namespace outrider::node
