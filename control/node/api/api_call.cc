// Unary calls and pages.
#include "control/node/api/api_call.h"

#include <utility>

#include "base/bytes.h"
#include "base/exposition.h"
#include "control/api/operators.h"
#include "control/node/api/api_backup.h"

#ifndef OUTRIDER_VERSION
#define OUTRIDER_VERSION "0.0.0"
#endif

namespace outrider::node {
namespace {

constexpr std::string_view kText = "text/plain; charset=utf-8";

// The version of etcd whose API this node speaks; clients look at it.
constexpr std::string_view kEtcdVersion = "3.4.23";

}  // namespace

ApiCall::ApiCall(ApiServer& server, http::ServerStream& client, bool pages_only)
    : server_(server), client_(client), pages_only_(pages_only) {}

ApiCall::~ApiCall() {
    *alive_ = false;
    server_.node().forget(*this);
    withdraw();
    drop_watches();
    server_.remove_stream(*this);
    server_.reserve(reserved_bytes_, 0);
}

bool ApiCall::reserve(std::size_t bytes) {
    const bool taken = server_.reserve(reserved_bytes_, bytes);
    reserved_bytes_ = bytes;
    if (!taken && stream_)
        fail_stream(api::kTooManyRequests);
    else if (!taken)
        refuse(api::kTooManyRequests);
    return taken;
}

void ApiCall::on_request() {
    const http::RequestHead& head = client_.request();
    if (head.method != http::Method::kPost && serve_page()) return;
    if (pages_only_) {
        send({404, kText, "this port serves only /health /ready /live /version and /metrics\n"});
        return;
    }
    if (head.method == http::Method::kGet && begin_websocket()) return;
    if (grpc::is_content_type(head.value_of("content-type"))) encoding_ = api::Encoding::kGrpc;
    const auto found = (is_grpc() ? api::find_grpc_call : api::find_call)(head.method_text(), head.path());
    if (const auto* reply = std::get_if<api::HttpResponse>(&found)) {
        send(*reply);
        return;
    }
    call_ = std::get<api::Call>(found);
    stream_ = api::is_stream(call_);
    if (!stream_ && head.content_length > api::kBodyBytesMax) {
        refuse(api::problem_of(store::Status::kRequestTooLarge));
        return;
    }
    if (!take_session() || !require_leader()) return;
    if (stream_) {
        server_.add_stream(*this);
        client_.disable_body_timeouts();
    }
    client_.send_continue();
    if (client_.request_complete()) on_request_end({});
}

void ApiCall::on_request_body(std::span<const std::string_view> slices) {
    if (client_.response_finished()) return;
    if (socket_) {
        read_websocket(slices);
    } else if (stream_) {
        for (const std::string_view slice : slices)
            messages_.add(slice);
        if (reserve(messages_.pending())) next_message();
    } else if (!client_.response_started()) {
        take_body(slices);
    }
}

void ApiCall::take_body(std::span<const std::string_view> slices) {
    for (const std::string_view slice : slices) {
        if (body_.size() + slice.size() > api::kBodyBytesMax) {
            refuse(api::problem_of(store::Status::kRequestTooLarge));
            return;
        }
        body_.append(slice);
    }
    reserve(body_.size());
}

void ApiCall::on_request_end(std::span<const http::Field>) {
    if (socket_) {
        socket_.reset();
        end_stream();
    } else if (stream_) {
        input_ended_ = true;
        next_message();
    } else if (!client_.response_started()) {
        run();
    }
}

void ApiCall::on_bad_request(int status, const char* reason) {
    if (client_.response_started()) {
        drop_watches();
        server_.node().forget(*this);
        client_.abort();
    } else {
        send({status, kText, std::string(reason) + "\n", grpc::code_for(status), reason});
    }
}

void ApiCall::on_aborted(http::AbortReason) {
    backup_.reset();
    *alive_ = false;
    server_.node().forget(*this);
    drop_watches();
}

void ApiCall::on_closed() {
    server_.count(counts_as_.value_or(client_.response_status()));
    delete this;
}

// Returns false if the request was refused.
bool ApiCall::take_session() {
    std::vector<std::string_view> sessions;
    std::vector<std::string_view> sequences;
    const http::RequestHead& head = client_.request();
    for (const http::FieldRef& field : head.all()) {
        if (iequals(head.name(field), api::kSessionHeader)) sessions.push_back(head.value(field));
        if (iequals(head.name(field), api::kSequenceHeader)) sequences.push_back(head.value(field));
    }
    const auto use = api::session_use(call_, sessions, sequences, server_.node().identity().cluster_id);
    if (const auto* reply = std::get_if<api::HttpResponse>(&use)) {
        send(*reply);
        return false;
    }
    session_ = std::get<api::SessionUse>(use);
    return true;
}

void ApiCall::begin_response(int status, http::Framing body, std::uint64_t length,
                             std::string_view content_type) {
    client_.start_response(status, http::reason_phrase(status), body, length,
                           content_type.size() + http::kDateBytes + 64, [&](http::HeadWriter& out) {
                               out.field("Content-Type", content_type);
                               out.field("Date", server_.date());
                           });
}

void ApiCall::send(const api::HttpResponse& reply) {
    stream_ = false;
    if (is_grpc()) return send_grpc(reply);
    begin_response(reply.status, http::Framing::kLength, reply.body.size(), reply.content_type);
    const std::string_view body = reply.body;
    client_.write_body({&body, 1}, false);
    client_.finish();
}

// ---- pages ------------------------------------------------------------------------------------------------

bool ApiCall::serve_page() {
    const std::string_view path = client_.request().path();
    if (path == "/health") {
        send({ready() ? 200 : 503, "application/json",
              ready() ? "{\"health\":\"true\"}" : "{\"health\":\"false\"}"});
    } else if (path == "/certificates") {
        send({200, "application/json", server_.certificates().json()});
    } else if (path == "/ready" && server_.certificates().missing()) {
        send({503, kText, "waiting for usable certificates\n"});
    } else if (path == "/ready") {
        send({ready() ? 200 : 503, kText, ready() ? "ready\n" : "no leader is known\n"});
    } else if (path == "/live") {
        send({200, kText, "live\n"});
    } else if (path == "/version") {
        send({200, "application/json",
              "{\"etcdserver\":\"" + std::string(kEtcdVersion) +
                  "\",\"etcdcluster\":\"3.4.0\",\"outrider\":\"" + OUTRIDER_VERSION + "\"}"});
    } else if (path == "/metrics") {
        const Exposition format = negotiate(client_.request().value_of(http::FieldId::kAccept));
        send({200, format.content_type, server_.metrics().render(format.format)});
    } else {
        return false;
    }
    return true;
}

// ---- unary calls ------------------------------------------------------------------------------------------

void ApiCall::run() {
    auto parsed = api::parse_request(call_, body_, encoding_);
    std::string().swap(body_);
    if (const auto* reply = std::get_if<api::HttpResponse>(&parsed)) {
        send(*reply);
        return;
    }
    request_ = std::move(std::get<api::Request>(parsed));
    if (!allowed(*request_)) return refuse(api::kPermissionDenied);
    Node& node = server_.node();
    const auto command = [&](auto& what) {
        begin_command({session_.session, session_.sequence, std::move(what)});
    };
    const store::Revision revision = node.store().revision();
    switch (call_) {
        case api::Call::kRange:
            begin(std::get<store::RangeRequest>(*request_));
            break;
        case api::Call::kPut:
            command(std::get<store::PutRequest>(*request_));
            break;
        case api::Call::kDeleteRange:
            command(std::get<store::DeleteRequest>(*request_));
            break;
        case api::Call::kTxn:
            begin(std::get<store::TxnRequest>(*request_));
            break;
        case api::Call::kCompaction:
            command(std::get<store::CompactRequest>(*request_));
            break;
        case api::Call::kLeaseGrant:
            command(std::get<store::LeaseGrantRequest>(*request_));
            break;
        case api::Call::kLeaseRevoke:
            restricted() ? node.read(*this) : begin_revoke();
            break;
        case api::Call::kLeaseTimeToLive:
            node.ask_lease(*this, std::get<api::LeaseTimeToLive>(*request_).id, false);
            break;
        case api::Call::kLeaseLeases:
            node.read(*this);
            break;
        case api::Call::kStatus:
            send(responder().status(revision, status()));
            break;
        case api::Call::kHealth:
            send(responder().health(ready()));
            break;
        case api::Call::kMoveLeader:
            begin_move();
            break;
        case api::Call::kHash:
            begin_hash();
            break;
        case api::Call::kDefragment:
        case api::Call::kAlarm:
            send(responder().empty());
            break;
        case api::Call::kMemberList:
            send(responder().members(server_.members()));
            break;
        case api::Call::kMemberAdd:
        case api::Call::kMemberRemove:
        case api::Call::kMemberUpdate:
        case api::Call::kMemberPromote:
            begin_member_change();
            break;
        case api::Call::kSnapshot:
            begin_backup();
            break;
        case api::Call::kSessionOpen:
            begin_command({{}, 0, store::SessionOpenRequest{is_operator()}});
            break;
        case api::Call::kSessionClose:
            begin_command({{},
                           0,
                           store::SessionCloseRequest{api::session_from_name(
                               std::get<api::SessionClose>(*request_).name, node.identity().cluster_id)}});
            break;
        case api::Call::kAuthenticate:
            refuse(api::kAuthNotEnabled);
            break;
        case api::Call::kLock:
        case api::Call::kCampaign:
            begin_candidacy();
            break;
        case api::Call::kUnlock:
            command(std::get<store::DeleteRequest>(*request_));
            break;
        case api::Call::kProclaim:
        case api::Call::kResign:
            command(std::get<store::TxnRequest>(*request_));
            break;
        case api::Call::kLeader:
            node.read(*this);
            break;
        case api::Call::kObserve:
            begin_observation();
            break;
        case api::Call::kLeaseKeepAlive:
        case api::Call::kWatch:
            send(api::refuse(api::Code::kUnimplemented, "unknown call"));
            break;
    }
}

void ApiCall::begin(store::RangeRequest& range) {
    if (const store::Status status = store::Store::check(range, server_.node().limits());
        status != store::Status::kOk) {
        refuse(api::problem_of(status));
    } else if (range.serializable) {
        send_range();
    } else {
        server_.node().read(*this);
    }
}

void ApiCall::send_range() {
    const Node& node = server_.node();
    const auto result = node.store().range(std::get<store::RangeRequest>(*request_), node.limits());
    send(responder().range(node.store().revision(), result));
}

void ApiCall::begin(store::TxnRequest& txn) {
    // A read-only transaction with a session still goes through the log, so that a retry gets the same
    // response.
    if (session_.sequence != 0 || !store::Store::read_only(txn)) {
        begin_command({session_.session, session_.sequence, std::move(txn)});
        return;
    }
    const store::Command command{{}, 0, txn};
    if (const auto status = store::Store::check(command, server_.node().limits());
        status != store::Status::kOk) {
        refuse(api::problem_of(status));
    } else {
        server_.node().read(*this);
    }
}

void ApiCall::begin_command(store::Command command) {
    Node& node = server_.node();
    store::Status status = store::Store::check(command, node.limits());
    if (status == store::Status::kOk) status = node.store().admit(command, node.limits());
    if (status == store::Status::kNoSpace && session_.sequence != 0) {
        without_space_ = true;
        node.read(*this);
    } else if (status != store::Status::kOk) {
        candidate_.reset();  // it has no key yet
        refuse(api::problem_of(status));
    } else {
        node.propose(*this, std::move(command));
    }
}

// The store is full, and reflects all writes before this request. A retry of an applied command gets its
// stored response, even if that command filled the store.
void ApiCall::respond_without_space() {
    const store::SessionTable& sessions = server_.node().store().sessions();
    switch (sessions.check_duplicate(session_.session, session_.sequence)) {
        case store::SessionTable::DedupResult::kDuplicate:
            send(responder().command(call_, sessions.replay(session_.session)));
            break;
        case store::SessionTable::DedupResult::kStale:
            refuse(api::problem_of(store::Status::kSessionStale));
            break;
        case store::SessionTable::DedupResult::kUnknown:
            refuse(api::problem_of(store::Status::kSessionUnknown));
            break;
        case store::SessionTable::DedupResult::kApply:
            refuse(api::problem_of(store::Status::kNoSpace));
            break;
    }
}

void ApiCall::on_applied(const store::Response& response) {
    if (candidate_) {
        on_entered(response);
        return;
    }
    send(responder().command(call_, response));
}

void ApiCall::on_readable() {
    const Node& node = server_.node();
    if (candidate_) {
        confirm_turn();
    } else if (without_space_) {
        respond_without_space();
    } else if (call_ == api::Call::kLeaseRevoke) {
        begin_revoke();
    } else if (call_ == api::Call::kLeader) {
        send_leader();
    } else if (call_ == api::Call::kObserve) {
        observe_leader();
    } else if (call_ == api::Call::kRange) {
        send_range();
    } else if (call_ == api::Call::kTxn) {
        send(responder().command(call_, node.store().read(std::get<store::TxnRequest>(*request_))));
    } else {
        send(responder().leases(node.store().revision(), node.store().leases()));
    }
}

void ApiCall::send_time_to_live(std::int64_t seconds) {
    const auto& ask = std::get<api::LeaseTimeToLive>(*request_);
    const store::Store& store = server_.node().store();
    const store::LeaseTable::Lease* lease = store.leases().find(ask.id);
    if (lease == nullptr || seconds < 0) {
        send(responder().time_to_live(store.revision(), ask.id, -1, 0, {}));
        return;
    }
    const std::vector<std::string> keys = ask.keys ? store.leases().keys(ask.id) : std::vector<std::string>();
    send(responder().time_to_live(store.revision(), ask.id, seconds, lease->ttl_seconds, keys));
}

void ApiCall::on_lease(std::int64_t seconds) {
    if (!stream_) {
        send_time_to_live(seconds);
        return;
    }
    // etcd's response for an unknown lease has no TTL.
    write_line(responder().keep_alive(server_.node().store().revision(), lease_,
                                      std::max<std::int64_t>(seconds, 0)));
    next_message();
}

void ApiCall::refuse(const api::Problem& problem) {
    if (problem.text == api::kNoSpace.text)
        send(api::refuse_no_space(Bytes{server_.node().limits().store_bytes_max}));
    else
        send(api::refuse(call_, problem));
}

void ApiCall::on_refused(const api::Problem& problem) {
    withdraw();
    if (stream_) {
        fail_stream(problem);
    } else {
        refuse(problem);
    }
}

api::Status ApiCall::status() const {
    Node& node = server_.node();
    api::Status out;
    out.version = kEtcdVersion;
    out.outrider_version = OUTRIDER_VERSION;
    out.db_size = static_cast<std::int64_t>(node.storage().disk_bytes());
    out.db_size_in_use = static_cast<std::int64_t>(node.store().bytes());
    out.leader = node.core().leader().value;
    out.raft_index = node.core().commit_index().value;
    out.raft_term = node.core().term().value;
    out.raft_applied_index = node.store().applied_index();
    if (!node.has_leader()) out.errors.emplace_back(api::kNoLeader.text);
    out.learner = !node.members().voter(node.identity().node);
    return out;
}

}  // namespace outrider::node
