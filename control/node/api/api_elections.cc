// Serves the lock and election calls that can block: Lock, Campaign and Observe (control/api/election.h). A
// candidate waits at the node that its client called. That node watches the key of the candidate that is one
// place ahead in line. The Raft log does not record at which node a candidate waits. If a waiting client
// disconnects, its candidate is withdrawn.
#include <optional>
#include <utility>

#include "control/node/api/handlers.h"
#include "control/node/api/watch_set.h"

namespace outrider::node {
namespace {

// Returns true if a retry at this node may succeed once the control plane has a leader again.
bool awaits_leader(const api::Problem& problem) {
    return problem.code == api::Code::kUnavailable && problem.kind != api::Problem::Kind::kNodeStopped;
}

// Writes a candidate's key for a call, and deletes the key if the call ends without the lock. Otherwise the
// key would block the other candidates for as long as its lease lives. A Candidacy may outlive its call, and
// deletes itself.
class Candidacy final : private Request {
  public:
    Candidacy(ApiServer& server, Request& call, api::Candidate candidate)
        : server_(server), call_(&call), candidate_(std::move(candidate)) {
        server_.candidacy_began();
    }

    // Proposes the candidate's key. The result goes to the call's on_applied() or on_refused().
    void enter() { server_.node().propose(*this, {.session = {}, .request = api::enter(candidate_)}); }

    // Detaches the call, which must not use this object again. Unless `elected`, the key is withdrawn.
    void end(bool elected) {
        call_ = nullptr;
        if (elected) entered_.reset();
        if (!waiting()) withdraw();
    }

  private:
    ~Candidacy() override { server_.candidacy_ended(); }

    void on_applied(const store::Response& response) override {
        // If entered_ is set, this is the response to withdraw(). Otherwise it is the response to enter().
        const bool entering = !entered_;
        entered_.reset();
        if (entering && response.status == store::Status::kOk) entered_ = api::entered_at(response);
        if (call_ != nullptr) {
            call_->on_applied(response);
            return;
        }
        withdraw();
    }

    void on_refused(const api::Problem& problem) override {
        if (call_ != nullptr) {
            if (problem.kind == api::Problem::Kind::kNewLeader) {
                enter();
            } else {
                call_->on_refused(problem);
            }
            return;
        }
        if (!awaits_leader(problem)) entered_.reset();
        withdraw();
    }

    // Proposes the deletion of the key, or deletes this object if no key is left to delete.
    void withdraw() {
        if (!entered_) {
            delete this;
            return;
        }
        server_.node().propose(*this, {.session = {}, .request = api::withdraw(candidate_, *entered_)});
    }

    ApiServer& server_;
    Request* call_;
    const api::Candidate candidate_;
    // Has a value while a key exists that this object may have to delete.
    std::optional<api::Entered> entered_;
};

// The base of the calls that wait for changes of an election's keys, without a time limit.
class ElectionCall : public BufferedCall, private WatchSet::Listener {
  public:
    using BufferedCall::BufferedCall;

  protected:
    void release() override { watches_.clear(); }

    WatchSet watches_{server_, client_, *this};

  private:
    void on_response_drained() final { watches_.resume(); }
    // Abort when the client closes its side. A waiting call writes nothing, so it would not otherwise notice
    // that the client has gone.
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
    void on_batch(std::int64_t, const store::WatchBatch&) override { check_turn(/*store_is_current=*/false); }
    void on_readable() override { check_turn(/*store_is_current=*/true); }
    void on_refused(const api::Problem& problem) override;
    void stop() override { refuse(api::kStopped); }
    void release() override;

    api::Candidate& candidate() { return std::get<api::Candidate>(*request_); }
    void check_turn(bool store_is_current);
    bool await_deletion(std::int64_t watch_id, std::string key);

    Candidacy* candidacy_ = nullptr;
    std::optional<store::Revision> entered_;  // the key's create revision
    bool elected_ = false;
};

void CampaignCall::run() {
    server_.add_stream(*this);
    const bool has_lease = candidate().lease.value != 0;
    store::Command command{.session = {}, .request = store::LeaseGrantRequest{{}, api::kCandidateTtlSeconds}};
    if (has_lease) command.request = api::enter(candidate());
    if (const store::Status status = admit(command); status != store::Status::kOk) {
        refuse(api::problem_of(status));
        return;
    }
    if (!has_lease) {
        node().propose(*this, std::move(command));
        return;
    }

    candidacy_ = new Candidacy(server_, *this, candidate());
    candidacy_->enter();
}

void CampaignCall::on_applied(const store::Response& response) {
    if (response.status != store::Status::kOk) {
        refuse(api::problem_of(response.status));
        return;
    }
    if (const auto* granted = std::get_if<store::LeaseGrantResponse>(&response.body)) {
        candidate().lease = granted->id;
        run();
        return;
    }
    entered_ = api::entered_at(response).created;
    check_turn(/*store_is_current=*/true);
}

// A candidate keeps its place while the control plane elects a leader.
void CampaignCall::on_refused(const api::Problem& problem) {
    if (entered_ && awaits_leader(problem) && !requires_leader()) {
        node().read(*this);
        return;
    }
    refuse(problem);
}

// Responds if the candidate is first in line, and otherwise watches its predecessor and its own key.
//
// If `store_is_current` is false, this node may lag behind and not know that the candidate's lease has
// expired. It must then do a linearizable read before it reports success. It can report a failure without
// that read, because a deleted key never regains its place.
void CampaignCall::check_turn(bool store_is_current) {
    watches_.clear();
    store::RangeRequest own;
    own.range.key = candidate().key();
    own.keys_only = true;
    const auto found = node().store().range(own, node().limits());
    if (found.response.kvs.empty() || found.response.kvs.front().create_revision != *entered_) {
        refuse(api::problem_of(store::Status::kLeaseNotFound));
        return;
    }

    const auto before = node().store().range(api::before(candidate(), *entered_), node().limits());
    if (before.status != store::Status::kOk) {
        refuse(api::problem_of(before.status));
        return;
    }
    if (!before.response.kvs.empty()) {
        constexpr std::int64_t kPredecessorWatch = 0;
        constexpr std::int64_t kOwnKeyWatch = 1;
        if (!await_deletion(kPredecessorWatch, before.response.kvs.front().key) ||
            !await_deletion(kOwnKeyWatch, own.range.key))
            refuse(api::kTooManyRequests);
        return;
    }

    if (!store_is_current) {
        node().read(*this);
        return;
    }
    elected_ = true;
    respond(responder().elected(call_, node().store().revision(), candidate(), *entered_));
}

bool CampaignCall::await_deletion(std::int64_t watch_id, std::string key) {
    store::WatchRequest watch;
    watch.range.key = std::move(key);
    watch.no_put = true;
    return watches_.add(watch_id, std::move(watch));
}

void CampaignCall::release() {
    ElectionCall::release();
    if (candidacy_ != nullptr) candidacy_->end(elected_);
}

// Serves Observe: sends the leader's key and value whenever either changes. If changes follow each other
// quickly, only the last one is sent.
class ObserveCall final : public ElectionCall {
  public:
    using ElectionCall::ElectionCall;

  private:
    void run() override {
        server_.add_stream(*this);
        poll_leader();
        node().read(*this);
    }
    void on_readable() override { observe(); }
    void on_batch(std::int64_t, const store::WatchBatch&) override { observe(); }
    void on_refused(const api::Problem& problem) override { end_stream(api::refuse(problem)); }
    void observe();

    store::Revision observed_;  // last leader revision sent
};

void ObserveCall::observe() {
    const auto& leader = std::get<store::RangeRequest>(*request_);
    // Create the watch on the first call, and again after a compaction has canceled it.
    if (watches_.all().empty()) {
        store::WatchRequest watch;
        watch.range = leader.range;
        if (!watches_.add(/*watch_id=*/0, std::move(watch))) {
            on_refused(api::kTooManyRequests);
            return;
        }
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
