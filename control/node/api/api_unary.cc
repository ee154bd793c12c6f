// Serves the calls that need at most one read or command of the node: keys, leases, sessions and status.
#include <string>
#include <utility>
#include <vector>

#include "control/api/operators.h"
#include "control/node/api/handlers.h"

namespace outrider::node {
namespace {

class UnaryCall final : public BufferedCall {
  public:
    using BufferedCall::BufferedCall;

  private:
    using Step = void (UnaryCall::*)();

    void run() override;
    void on_readable() override { (this->*after_read_)(); }
    void on_applied(const store::Response& response) override {
        respond(responder().command(call_, response));
    }
    void on_lease(std::int64_t seconds) override;

    // Runs `step` once the store shows every write that was acknowledged before this call.
    void read_then(Step step) {
        after_read_ = step;
        node().read(*this);
    }
    template <typename Message>
    void propose_request() {
        propose({session_.session, session_.sequence, std::move(std::get<Message>(*request_))});
    }
    void propose(store::Command command);

    void authenticate();
    void begin_txn();
    void begin_hash();
    void revoke();
    void send_txn();
    void send_leases();
    void send_leader();
    void send_members() { respond(responder().members(server_.members())); }
    void send_without_space();

    Step after_read_ = nullptr;
};

void UnaryCall::run() {
    switch (call_) {
        case api::Call::kPut:
            return propose_request<store::PutRequest>();
        case api::Call::kDeleteRange:
        case api::Call::kUnlock:
            return propose_request<store::DeleteRequest>();
        case api::Call::kTxn:
            return begin_txn();
        case api::Call::kProclaim:
        case api::Call::kResign:
            return propose_request<store::TxnRequest>();
        case api::Call::kCompaction:
            return propose_request<store::CompactRequest>();
        case api::Call::kLeaseGrant:
            return propose_request<store::LeaseGrantRequest>();
        case api::Call::kLeaseRevoke:
            // Access depends on the lease's keys, which a node that lags may not know yet.
            if (restricted()) return read_then(&UnaryCall::revoke);
            return revoke();
        case api::Call::kLeaseTimeToLive:
            return node().ask_lease(*this, std::get<api::LeaseTimeToLive>(*request_).id, false);
        case api::Call::kLeaseLeases:
            return read_then(&UnaryCall::send_leases);
        case api::Call::kLeader:
            return read_then(&UnaryCall::send_leader);
        case api::Call::kSessionOpen:
            return propose({{}, 0, store::SessionOpenRequest{is_operator()}});
        case api::Call::kSessionClose: {
            const std::uint64_t name = std::get<api::SessionClose>(*request_).name;
            const store::SessionCloseRequest close{
                api::session_from_name(name, node().identity().cluster_id)};
            return propose({{}, 0, close});
        }
        case api::Call::kStatus:
            return respond(responder().status(node().store().revision(), server_.status()));
        case api::Call::kHealth:
            return respond(responder().health(server_.healthy()));
        case api::Call::kHash:
            return begin_hash();
        case api::Call::kMemberList:
            if (std::get<api::MemberList>(*request_).linearizable) return read_then(&UnaryCall::send_members);
            return send_members();
        case api::Call::kDefragment:
        case api::Call::kAlarm:
            return respond(responder().empty());
        case api::Call::kAuthStatus:
            return respond(responder().auth_status(!server_.settings().secrets.empty()));
        case api::Call::kAuthenticate:
            return authenticate();
        default:
            return respond(api::refuse(api::Code::kUnimplemented, "unknown call"));
    }
}

void UnaryCall::authenticate() {
    const std::string token =
        proofs_of({&std::get<api::Authenticate>(*request_).password, 1}, api::kTokenText);
    if (server_.accepts(token)) return respond(responder().token(node().store().revision(), token));
    if (!server_.settings().secrets.empty() && !server_.settings().allow_anonymous)
        return refuse(api::kAuthFailed);
    server_.note_credentials();
    refuse(api::kAuthNotEnabled);
}

// ---- commands ----

void UnaryCall::propose(store::Command command) {
    const store::Status status = admit(command);
    if (status == store::Status::kOk) return node().propose(*this, std::move(command));
    if (status == store::Status::kNoSpace && session_.sequence != 0)
        return read_then(&UnaryCall::send_without_space);
    refuse(api::problem_of(status));
}

// The store is full, and reflects all writes before this request. A retry of an applied command gets its
// stored response, even if that command filled the store.
void UnaryCall::send_without_space() {
    const store::SessionTable& sessions = node().store().sessions();
    switch (sessions.check_duplicate(session_.session, session_.sequence)) {
        case store::SessionTable::DedupResult::kDuplicate:
            return respond(responder().command(call_, sessions.replay(session_.session)));
        case store::SessionTable::DedupResult::kStale:
            return refuse(api::problem_of(store::Status::kSessionStale));
        case store::SessionTable::DedupResult::kUnknown:
            return refuse(api::problem_of(store::Status::kSessionUnknown));
        case store::SessionTable::DedupResult::kApply:
            return refuse(api::problem_of(store::Status::kNoSpace));
    }
}

void UnaryCall::revoke() {
    if (!allowed(*request_)) return refuse(api::kPermissionDenied);
    propose_request<store::LeaseRevokeRequest>();
}

// ---- reads ----

void UnaryCall::begin_txn() {
    const auto& txn = std::get<store::TxnRequest>(*request_);
    // A read-only transaction with a session still goes through the log, so that a retry gets the same
    // response.
    if (session_.sequence != 0 || !store::Store::read_only(txn)) return propose_request<store::TxnRequest>();
    const store::Status status = store::Store::check(store::Command{{}, 0, txn}, node().limits());
    if (status != store::Status::kOk) return refuse(api::problem_of(status));
    read_then(&UnaryCall::send_txn);
}

void UnaryCall::send_txn() {
    respond(responder().command(call_, node().store().read(std::get<store::TxnRequest>(*request_))));
}

void UnaryCall::send_leases() {
    respond(responder().leases(node().store().revision(), node().store().leases()));
}

void UnaryCall::send_leader() {
    const auto found = node().store().range(std::get<store::RangeRequest>(*request_), node().limits());
    if (found.response.kvs.empty()) return refuse(api::kElectionNoLeader);
    respond(responder().leader(node().store().revision(), found.response.kvs.front()));
}

void UnaryCall::on_lease(std::int64_t seconds) {
    const auto& ask = std::get<api::LeaseTimeToLive>(*request_);
    const store::Store& store = node().store();
    const store::LeaseTable::Lease* lease = store.leases().find(ask.id);
    if (lease == nullptr || seconds < 0)
        return respond(responder().time_to_live(store.revision(), ask.id, -1, 0, {}));
    const std::vector<std::string> keys = ask.keys ? store.leases().keys(ask.id) : std::vector<std::string>();
    respond(responder().time_to_live(store.revision(), ask.id, seconds, lease->ttl_seconds, keys));
}

void UnaryCall::begin_hash() {
    node().hash([this, still_active = active_flag()](const std::optional<StateHasher::Hash>& hashed) {
        if (!*still_active) return;
        const uv::Loop::Event event(server_.loop());
        if (!hashed) return refuse(api::kStopped);
        respond(responder().hash(hashed->revision, hashed->digest));
    });
}

}  // namespace

ApiCall* new_unary_call(CallSetup setup) {
    return new UnaryCall(std::move(setup));
}

}  // namespace outrider::node
