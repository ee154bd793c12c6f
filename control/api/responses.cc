#include "control/api/responses.h"

#include "control/api/convert.h"
#include "control/api/session.h"
#include "control/proto/election.pb.h"
#include "control/proto/rpc.pb.h"
#include "control/proto/session.pb.h"

namespace outrider::api {
namespace {

// etcd uses this id in a message that concerns no single watch.
constexpr std::int64_t kNoWatchId = -1;

template <typename Message>
Message with_header(const Identity& identity, store::Revision revision) {
    Message message;
    write_header(identity, revision, *message.mutable_header());
    return message;
}

v3::LeaderResponse leader_message(const Identity& identity, store::Revision revision,
                                  const store::KeyValue& leader) {
    auto message = with_header<v3::LeaderResponse>(identity, revision);
    to_proto(leader, *message.mutable_kv());
    return message;
}

void write_member(const Member& in, v3::Member& out) {
    out.set_id(in.id);
    out.set_name(in.name);
    for (const std::string& url : in.peer_urls)
        out.add_peerurls(url);
    for (const std::string& url : in.client_urls)
        out.add_clienturls(url);
    out.set_islearner(in.learner);
}

}  // namespace

void write_header(const Identity& identity, store::Revision revision, v3::ResponseHeader& header) {
    header.set_cluster_id(identity.cluster_id);
    header.set_member_id(identity.member_id);
    header.set_revision(revision.value);
    header.set_raft_term(identity.raft_term);
}

HttpResponse refuse(Call call, const Problem& problem) {
    // As in etcd, lock and election calls report their errors with the code kUnknown. Only kUnavailable is
    // kept, because it tells the client that another node may be able to serve the call.
    const bool loses_code = is_election(call) && problem.code != Code::kUnavailable;
    return refuse(loses_code ? Code::kUnknown : problem.code, problem.text);
}

std::string Responder::streamed(const google::protobuf::Message& message) const {
    if (encoding_ == Encoding::kJson) return "{\"result\":" + to_json(message) + "}\n";
    std::string out;
    grpc::append_message(out, message.SerializeAsString());
    return out;
}

HttpResponse Responder::respond(const google::protobuf::Message& message) const {
    if (encoding_ == Encoding::kJson) return {200, "application/json", to_json(message)};
    return {200, grpc::kContentType, streamed(message)};
}

template <typename Message, typename Body>
HttpResponse Responder::respond_with_body(const store::Response& response) const {
    auto message = with_header<Message>(identity_, response.revision);
    const auto* body = std::get_if<Body>(&response.body);
    // If the body has another type, it is the stored response to a different call that used the same session
    // and sequence number.
    if (body == nullptr) return refuse(kSequenceReused);
    to_proto(*body, message);
    return respond(message);
}

HttpResponse Responder::empty() const {
    // All empty messages have the same encoding, so this type serves for any call.
    return respond(v3::DefragmentResponse());
}

HttpResponse Responder::health(bool serving) const {
    v3::HealthCheckResponse message;
    message.set_status(serving ? v3::HealthCheckResponse::SERVING : v3::HealthCheckResponse::NOT_SERVING);
    return respond(message);
}

HttpResponse Responder::command(Call call, const store::Response& response) const {
    if (response.status != store::Status::kOk) return refuse(call, problem_of(response.status));
    switch (call) {
        case Call::kProclaim:
            if (!std::get<store::TxnResponse>(response.body).succeeded) return refuse(kNotLeader);
            [[fallthrough]];
        case Call::kResign:
        case Call::kUnlock:
            // These responses have only a header, so they are encoded like a CompactionResponse.
            return respond(with_header<v3::CompactionResponse>(identity_, response.revision));
        case Call::kPut:
            return respond_with_body<v3::PutResponse, store::PutResponse>(response);
        case Call::kDeleteRange:
            return respond_with_body<v3::DeleteRangeResponse, store::DeleteResponse>(response);
        case Call::kTxn:
            return respond_with_body<v3::TxnResponse, store::TxnResponse>(response);
        case Call::kLeaseGrant: {
            auto message = with_header<v3::LeaseGrantResponse>(identity_, response.revision);
            const auto* grant = std::get_if<store::LeaseGrantResponse>(&response.body);
            if (grant == nullptr) return refuse(kSequenceReused);
            message.set_id(grant->id.value);
            message.set_ttl(grant->ttl_seconds);
            return respond(message);
        }
        case Call::kSessionOpen: {
            auto message = with_header<v3::SessionOpenResponse>(identity_, response.revision);
            message.set_session(session_name(response.session, identity_.cluster_id));
            return respond(message);
        }
        // Compaction, revocation and closing a session respond with only a header.
        default:
            if (!std::holds_alternative<std::monostate>(response.body)) return refuse(kSequenceReused);
            return respond(with_header<v3::CompactionResponse>(identity_, response.revision));
    }
}

HttpResponse Responder::time_to_live(store::Revision revision, store::LeaseId id,
                                     std::int64_t ttl_seconds_left, std::int64_t granted_seconds,
                                     const std::vector<std::string>& keys) const {
    auto message = with_header<v3::LeaseTimeToLiveResponse>(identity_, revision);
    message.set_id(id.value);
    message.set_ttl(ttl_seconds_left);
    message.set_grantedttl(granted_seconds);
    for (const std::string& key : keys)
        message.add_keys(key);
    return respond(message);
}

HttpResponse Responder::leases(store::Revision revision, const store::LeaseTable& leases) const {
    auto message = with_header<v3::LeaseLeasesResponse>(identity_, revision);
    for (const auto& [id, lease] : leases.all())
        message.add_leases()->set_id(id.value);
    return respond(message);
}

HttpResponse Responder::status(store::Revision revision, const Status& status) const {
    auto message = with_header<v3::StatusResponse>(identity_, revision);
    message.set_version(status.version);
    message.set_dbsize(status.db_size);
    message.set_dbsizeinuse(status.db_size_in_use);
    message.set_leader(status.leader);
    message.set_raftindex(status.raft_index);
    message.set_raftterm(status.raft_term);
    message.set_raftappliedindex(status.raft_applied_index);
    for (const std::string& error : status.errors)
        message.add_errors(error);
    for (const std::string& voter : status.silent_voters)
        message.add_outridersilentvoters(voter);
    message.set_islearner(status.learner);
    message.set_outriderversion(status.outrider_version);
    return respond(message);
}

HttpResponse Responder::elected(Call call, store::Revision revision, const Candidate& candidate,
                                store::Revision entered) const {
    if (call == Call::kLock) {
        auto message = with_header<v3::LockResponse>(identity_, revision);
        message.set_key(candidate.key());
        return respond(message);
    }
    auto message = with_header<v3::CampaignResponse>(identity_, revision);
    v3::LeaderKey& leader = *message.mutable_leader();
    leader.set_name(candidate.name);
    leader.set_key(candidate.key());
    leader.set_rev(entered.value);
    leader.set_lease(candidate.lease.value);
    return respond(message);
}

HttpResponse Responder::leader(store::Revision revision, const store::KeyValue& leader) const {
    return respond(leader_message(identity_, revision, leader));
}

std::string Responder::observed(store::Revision revision, const store::KeyValue& leader) const {
    return streamed(leader_message(identity_, revision, leader));
}

HttpResponse Responder::hash(store::Revision revision, std::uint32_t hash) const {
    auto message = with_header<v3::HashResponse>(identity_, revision);
    message.set_hash(hash);
    return respond(message);
}

HttpResponse Responder::token(store::Revision revision, const std::string& token) const {
    auto message = with_header<v3::AuthenticateResponse>(identity_, revision);
    message.set_token(token);
    return respond(message);
}

HttpResponse Responder::auth_status(bool enabled) const {
    v3::AuthStatusResponse message;
    message.set_enabled(enabled);
    return respond(message);
}

HttpResponse Responder::members(const std::vector<Member>& members, const Member* added) const {
    const auto with_members = [&](auto message) {
        for (const Member& member : members)
            write_member(member, *message.add_members());
        return respond(message);
    };
    // Membership responses have no revision in their header.
    if (added == nullptr) return with_members(with_header<v3::MemberListResponse>(identity_, {}));
    auto message = with_header<v3::MemberAddResponse>(identity_, {});
    write_member(*added, *message.mutable_member());
    return with_members(message);
}

std::string Responder::keep_alive(store::Revision revision, store::LeaseId id,
                                  std::int64_t ttl_seconds) const {
    auto message = with_header<v3::LeaseKeepAliveResponse>(identity_, revision);
    message.set_id(id.value);
    message.set_ttl(ttl_seconds);
    return streamed(message);
}

std::string Responder::watch_created(store::Revision revision, std::int64_t watch_id) const {
    auto message = with_header<v3::WatchResponse>(identity_, revision);
    message.set_watch_id(watch_id);
    message.set_created(true);
    return streamed(message);
}

std::string Responder::watch_refused(store::Revision revision, std::string_view reason) const {
    auto message = with_header<v3::WatchResponse>(identity_, revision);
    message.set_watch_id(kNoWatchId);
    message.set_created(true);
    message.set_canceled(true);
    message.set_cancel_reason(reason.data(), reason.size());
    return streamed(message);
}

std::string Responder::watch_cancelled(store::Revision revision, std::int64_t watch_id) const {
    auto message = with_header<v3::WatchResponse>(identity_, revision);
    message.set_watch_id(watch_id);
    message.set_canceled(true);
    return streamed(message);
}

std::string Responder::watch_progress(store::Revision revision) const {
    auto message = with_header<v3::WatchResponse>(identity_, revision);
    message.set_watch_id(kNoWatchId);
    return streamed(message);
}

std::string Responder::watch_batch(std::int64_t watch_id, const store::WatchBatch& batch) const {
    if (batch.kind == store::WatchBatch::Kind::kNothing) return {};
    const bool cancelled = batch.kind == store::WatchBatch::Kind::kCancelled;
    // etcd omits the revision when a compaction cancels the watch.
    auto message = with_header<v3::WatchResponse>(identity_, cancelled ? store::Revision{} : batch.revision);
    message.set_watch_id(watch_id);
    message.set_canceled(cancelled);
    message.set_compact_revision(batch.compacted.value);
    message.set_fragment(batch.fragment);
    for (const store::WatchBatch::Event& event : batch.events) {
        v3::Event& out = *message.add_events();
        out.set_type(event.record->tombstone() ? v3::Event::DELETE : v3::Event::PUT);
        to_proto(*event.record, *out.mutable_kv());
        if (event.prev != nullptr) to_proto(*event.prev, *out.mutable_prev_kv());
    }
    return streamed(message);
}

std::string Responder::snapshot_chunk(std::string_view bytes, std::uint64_t remaining_bytes) const {
    v3::SnapshotResponse message;
    message.set_remaining_bytes(remaining_bytes);
    message.set_blob(bytes.data(), bytes.size());
    return streamed(message);
}

}  // namespace outrider::api
