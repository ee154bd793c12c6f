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

    // Runs `step` once the store contains every write that was acknowledged before this call.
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
    void refuse_unless_applied();

    Step after_read_ = nullptr;
    store::Status refusal_ = store::Status::kOk;  // for refuse_unless_applied()
};

void UnaryCall::run() {
    switch (call_) {
        case api::Call::kPut:
            propose_request<store::PutRequest>();
            return;
        case api::Call::kDeleteRange:
        case api::Call::kUnlock:
            propose_request<store::DeleteRequest>();
            return;
        case api::Call::kTxn:
            begin_txn();
            return;
        case api::Call::kProclaim:
        case api::Call::kResign:
            propose_request<store::TxnRequest>();
            return;
        case api::Call::kCompaction:
            propose_request<store::CompactRequest>();
            return;
        case api::Call::kLeaseGrant:
            propose_request<store::LeaseGrantRequest>();
            return;
        case api::Call::kLeaseRevoke:
            // Whether a non-operator may revoke a lease depends on the lease's keys. Do a linearizable read
            // first, because a lagging node may not know all of those keys yet.
            if (restricted()) {
                read_then(&UnaryCall::revoke);
            } else {
                revoke();
            }
            return;
        case api::Call::kLeaseTimeToLive:
            node().ask_lease(*this, std::get<api::LeaseTimeToLive>(*request_).id, /*renew=*/false);
            return;
        case api::Call::kLeaseLeases:
            read_then(&UnaryCall::send_leases);
            return;
        case api::Call::kLeader:
            read_then(&UnaryCall::send_leader);
            return;
        case api::Call::kSessionOpen:
            propose({.session = {}, .request = store::SessionOpenRequest{.reserved = is_operator()}});
            return;
        case api::Call::kSessionClose: {
            const std::uint64_t name = std::get<api::SessionClose>(*request_).name;
            const store::SessionCloseRequest close{
                api::session_from_name(name, node().identity().cluster_id)};
            propose({.session = {}, .request = close});
            return;
        }
        case api::Call::kStatus:
            respond(responder().status(node().store().revision(), server_.status()));
            return;
        case api::Call::kHealth:
            respond(responder().health(server_.healthy()));
            return;
        case api::Call::kHash:
            begin_hash();
            return;
        case api::Call::kMemberList:
            if (std::get<api::MemberList>(*request_).linearizable) {
                read_then(&UnaryCall::send_members);
            } else {
                send_members();
            }
            return;
        case api::Call::kDefragment:
        case api::Call::kAlarm:
            respond(responder().empty());
            return;
        case api::Call::kAuthStatus:
            respond(responder().auth_status(!server_.settings().secrets.empty()));
            return;
        case api::Call::kAuthenticate:
            authenticate();
            return;
        default:
            respond(api::refuse(api::Code::kUnimplemented, "unknown call"));
            return;
    }
}

void UnaryCall::authenticate() {
    const std::string token =
        proofs_of({&std::get<api::Authenticate>(*request_).password, 1}, api::kTokenText);
    if (server_.accepts(token)) {
        respond(responder().token(node().store().revision(), token));
        return;
    }
    if (!server_.settings().secrets.empty() && !server_.settings().allow_anonymous) {
        refuse(api::kAuthFailed);
        return;
    }
    server_.note_credentials();
    refuse(api::kAuthNotEnabled);
}

// ---- commands ----

void UnaryCall::propose(store::Command command) {
    const store::Status status = admit(command);
    if (status == store::Status::kOk) {
        node().propose(*this, std::move(command));
        return;
    }
    const bool depends_on_state =
        status == store::Status::kNoSpace || status == store::Status::kResponseTooLarge;
    if (depends_on_state && session_.sequence != 0) {
        refusal_ = status;
        read_then(&UnaryCall::refuse_unless_applied);
        return;
    }
    refuse(api::problem_of(status));
}

// Responds to a command in a client session that the store's state does not admit. Runs after a linearizable
// read. The command may be a retry of one that was applied, perhaps the one that filled the store. Such a
// retry must get the stored response instead of the refusal.
void UnaryCall::refuse_unless_applied() {
    const store::SessionTable& sessions = node().store().sessions();
    switch (sessions.check_duplicate(session_.session, session_.sequence)) {
        case store::SessionTable::DedupResult::kDuplicate:
            respond(responder().command(call_, sessions.replay(session_.session)));
            return;
        case store::SessionTable::DedupResult::kStale:
            refuse(api::problem_of(store::Status::kSessionStale));
            return;
        case store::SessionTable::DedupResult::kUnknown:
            refuse(api::problem_of(store::Status::kSessionUnknown));
            return;
        case store::SessionTable::DedupResult::kApply:
            refuse(api::problem_of(refusal_));
            return;
    }
}

void UnaryCall::revoke() {
    // Access is checked again, because the read may have revealed further keys of the lease.
    if (!allowed(*request_)) {
        refuse(api::kPermissionDenied);
        return;
    }
    propose_request<store::LeaseRevokeRequest>();
}

// ---- reads ----

void UnaryCall::begin_txn() {
    const auto& txn = std::get<store::TxnRequest>(*request_);
    // A read-only transaction with a session still goes through the log, so that a retry gets
    // the same response.
    if (session_.sequence != 0 || !store::Store::read_only(txn)) {
        propose_request<store::TxnRequest>();
        return;
    }
    const store::Status status =
        node().store().admit(store::Command{.session = {}, .request = txn}, node().limits());
    if (status != store::Status::kOk) {
        refuse(api::problem_of(status));
        return;
    }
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
    if (found.response.kvs.empty()) {
        refuse(api::kElectionNoLeader);
        return;
    }
    respond(responder().leader(node().store().revision(), found.response.kvs.front()));
}

void UnaryCall::on_lease(std::int64_t seconds) {
    const auto& request = std::get<api::LeaseTimeToLive>(*request_);
    const store::Store& store = node().store();
    const store::LeaseTable::Lease* lease = store.leases().find(request.id);
    if (lease == nullptr || seconds < 0) {
        respond(responder().time_to_live(store.revision(), request.id, /*ttl_seconds_left=*/-1,
                                         /*granted_seconds=*/0, /*keys=*/{}));
        return;
    }
    const std::vector<std::string> keys =
        request.keys ? store.leases().keys(request.id) : std::vector<std::string>();
    respond(responder().time_to_live(store.revision(), request.id, seconds, lease->ttl_seconds, keys));
}

void UnaryCall::begin_hash() {
    node().hash([this, still_active = active_flag()](const std::optional<StateHasher::Hash>& hashed) {
        if (!*still_active) return;
        const uv::Loop::Event event(server_.loop());
        if (!hashed) {
            refuse(api::kStopped);
            return;
        }
        respond(responder().hash(hashed->revision, hashed->digest));
    });
}

}  // namespace

ApiCall* new_unary_call(CallSetup setup) {
    return new UnaryCall(std::move(setup));
}

}  // namespace outrider::node
