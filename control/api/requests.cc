#include "control/api/requests.h"

#include <algorithm>
#include <array>
#include <utility>

#include <google/protobuf/descriptor.h>
#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/stubs/common.h>
#include <google/protobuf/util/json_util.h>
#include <nlohmann/json.hpp>
#if GOOGLE_PROTOBUF_VERSION >= 4022000
#include <absl/log/globals.h>
#endif

#include "base/json/document.h"
#include "base/json/limits.h"
#include "control/api/convert.h"
#include "control/proto/election.pb.h"
#include "control/proto/item_count.h"
#include "control/proto/rpc.pb.h"
#include "control/proto/session.pb.h"

namespace outrider::api {
namespace {

constexpr std::array<std::pair<std::string_view, Call>, 36> kCalls{{
    {"/v3/kv/range", Call::kRange},
    {"/v3/kv/put", Call::kPut},
    {"/v3/kv/deleterange", Call::kDeleteRange},
    {"/v3/kv/txn", Call::kTxn},
    {"/v3/kv/compaction", Call::kCompaction},
    {"/v3/lease/grant", Call::kLeaseGrant},
    {"/v3/lease/revoke", Call::kLeaseRevoke},
    {"/v3/kv/lease/revoke", Call::kLeaseRevoke},
    {"/v3/lease/keepalive", Call::kLeaseKeepAlive},
    {"/v3/lease/timetolive", Call::kLeaseTimeToLive},
    {"/v3/kv/lease/timetolive", Call::kLeaseTimeToLive},
    {"/v3/lease/leases", Call::kLeaseLeases},
    {"/v3/kv/lease/leases", Call::kLeaseLeases},
    {"/v3/watch", Call::kWatch},
    {"/v3/maintenance/status", Call::kStatus},
    {"/v3/maintenance/hash", Call::kHash},
    {"/v3/maintenance/defragment", Call::kDefragment},
    {"/v3/maintenance/alarm", Call::kAlarm},
    {"/v3/maintenance/snapshot", Call::kSnapshot},
    {"/v3/cluster/member/list", Call::kMemberList},
    {"/v3/cluster/member/add", Call::kMemberAdd},
    {"/v3/cluster/member/remove", Call::kMemberRemove},
    {"/v3/cluster/member/update", Call::kMemberUpdate},
    {"/v3/cluster/member/promote", Call::kMemberPromote},
    {"/v3/kv/lease/grant", Call::kLeaseGrant},  // outrider's own alias
    {"/v3/auth/authenticate", Call::kAuthenticate},
    {"/v3/auth/status", Call::kAuthStatus},
    {"/v3/lock/lock", Call::kLock},
    {"/v3/lock/unlock", Call::kUnlock},
    {"/v3/election/campaign", Call::kCampaign},
    {"/v3/election/proclaim", Call::kProclaim},
    {"/v3/election/resign", Call::kResign},
    {"/v3/election/leader", Call::kLeader},
    {"/v3/election/observe", Call::kObserve},
    {"/v3/session/open", Call::kSessionOpen},
    {"/v3/session/close", Call::kSessionClose},
}};

constexpr std::pair<std::string_view, Call> kGrpcCalls[] = {
    {"/etcdserverpb.KV/Range", Call::kRange},
    {"/etcdserverpb.KV/Put", Call::kPut},
    {"/etcdserverpb.KV/DeleteRange", Call::kDeleteRange},
    {"/etcdserverpb.KV/Txn", Call::kTxn},
    {"/etcdserverpb.KV/Compact", Call::kCompaction},
    {"/etcdserverpb.Watch/Watch", Call::kWatch},
    {"/etcdserverpb.Lease/LeaseGrant", Call::kLeaseGrant},
    {"/etcdserverpb.Lease/LeaseRevoke", Call::kLeaseRevoke},
    {"/etcdserverpb.Lease/LeaseKeepAlive", Call::kLeaseKeepAlive},
    {"/etcdserverpb.Lease/LeaseTimeToLive", Call::kLeaseTimeToLive},
    {"/etcdserverpb.Lease/LeaseLeases", Call::kLeaseLeases},
    {"/etcdserverpb.Cluster/MemberList", Call::kMemberList},
    {"/etcdserverpb.Cluster/MemberAdd", Call::kMemberAdd},
    {"/etcdserverpb.Cluster/MemberRemove", Call::kMemberRemove},
    {"/etcdserverpb.Cluster/MemberUpdate", Call::kMemberUpdate},
    {"/etcdserverpb.Cluster/MemberPromote", Call::kMemberPromote},
    {"/etcdserverpb.Maintenance/Status", Call::kStatus},
    {"/etcdserverpb.Maintenance/Hash", Call::kHash},
    {"/etcdserverpb.Maintenance/Defragment", Call::kDefragment},
    {"/etcdserverpb.Maintenance/Alarm", Call::kAlarm},
    {"/etcdserverpb.Maintenance/Snapshot", Call::kSnapshot},
    {"/etcdserverpb.Maintenance/MoveLeader", Call::kMoveLeader},
    {"/etcdserverpb.Maintenance/HashKV", Call::kHash},
    {"/etcdserverpb.Auth/Authenticate", Call::kAuthenticate},
    {"/etcdserverpb.Auth/AuthStatus", Call::kAuthStatus},
    {"/v3lockpb.Lock/Lock", Call::kLock},
    {"/v3lockpb.Lock/Unlock", Call::kUnlock},
    {"/v3electionpb.Election/Campaign", Call::kCampaign},
    {"/v3electionpb.Election/Proclaim", Call::kProclaim},
    {"/v3electionpb.Election/Resign", Call::kResign},
    {"/v3electionpb.Election/Leader", Call::kLeader},
    {"/v3electionpb.Election/Observe", Call::kObserve},
    {"/grpc.health.v1.Health/Check", Call::kHealth},
};

// These limit how much client-supplied text an error message quotes.
constexpr std::size_t kParseErrorBytesMax = 200;
constexpr std::size_t kQuotedPathBytesMax = 100;

struct Encoded {
    std::string_view bytes;
    Encoding encoding;
};

// Returns the size of the first gRPC message with its prefix, or 0 if the message is incomplete.
Result<std::size_t> grpc_size(std::string_view bytes) {
    using Kind = grpc::Message::Kind;
    const grpc::Message message = grpc::take_message(bytes, kBodyBytesMax);
    if (message.kind == Kind::kTooLarge) return Error{"a message exceeds this server's size limit"};
    if (message.kind == Kind::kCompressed) return Error{"this server does not support compressed messages"};
    return message.kind == Kind::kWhole ? grpc::kPrefixSize + message.bytes.size() : 0;
}

// Clients recognize etcd's text for a request that is too large.
Error too_many_items() {
    return Error{std::string(problem_of(store::Status::kRequestTooLarge).text)};
}

Result<void> read_grpc(std::string_view bytes, google::protobuf::Message& message) {
    const Result<std::size_t> size = grpc_size(bytes);
    if (!size) return size.error();
    if (*size == 0 || *size != bytes.size()) return Error{"this call takes exactly one message"};
    bytes.remove_prefix(grpc::kPrefixSize);
    if (control::ItemCounter::exceeds(kRequestItemsMax, bytes, message)) return too_many_items();
#if GOOGLE_PROTOBUF_VERSION < 4022000
    // Silence protobuf, which would log an error for every string from a client that is not UTF-8.
    const google::protobuf::LogSilencer silence;
#else
    absl::SetMinLogLevel(absl::LogSeverityAtLeast::kFatal);
#endif
    google::protobuf::io::CodedInputStream in(reinterpret_cast<const std::uint8_t*>(bytes.data()),
                                              static_cast<int>(bytes.size()));
    in.SetRecursionLimit(kJsonDepthMax);
    if (!message.ParseFromCodedStream(&in) || !in.ConsumedEntireMessage())
        return Error{"the message is not a valid " + std::string(message.GetDescriptor()->name())};
    return {};
}

bool is_space(char c) {
    return c == ' ' || c == '\t' || c == '\n' || c == '\r';
}

// Returns the body's first JSON value, which must be an object. Null and an empty body yield "".
Result<std::string> first_object(std::string_view body) {
    if (body.size() > kBodyBytesMax) return Error{"the request exceeds this server's size limit"};
    while (!body.empty() && is_space(body.front()))
        body.remove_prefix(1);
    if (body.empty() || body.starts_with("null")) return std::string();
    if (body.front() != '{') return Error{"the request is not a JSON object"};

    MessageSplitter splitter;
    splitter.add(body);
    auto object = splitter.next();
    if (!object) return object.error();
    if (!*object) return Error{"the JSON object is not closed: unexpected end of the request"};
    return std::move(**object);
}

// Looks up a field by its name in the schema or its camelCase name. Returns null if `type` has no such field.
const google::protobuf::FieldDescriptor* find_json_field(const google::protobuf::Descriptor& type,
                                                         const std::string& name) {
    for (int i = 0; i < type.field_count(); ++i) {
        const google::protobuf::FieldDescriptor* const field = type.field(i);
        if (field->name() == name || field->json_name() == name) return field;
    }
    return nullptr;
}

// Removes the fields that the schema does not have, and the line breaks in base64. `value` is a message of
// `type`, or a list of such messages. The recursion is bounded, because parse_document() limits the depth.
void erase_what_etcd_ignores(nlohmann::json& value, const google::protobuf::Descriptor& type) {
    if (value.is_array()) {
        for (nlohmann::json& element : value)
            erase_what_etcd_ignores(element, type);
    }
    if (!value.is_object()) return;

    for (auto member = value.begin(); member != value.end();) {
        const google::protobuf::FieldDescriptor* const field = find_json_field(type, member.key());
        if (field == nullptr) {
            member = value.erase(member);
            continue;
        }
        if (field->message_type() != nullptr) erase_what_etcd_ignores(*member, *field->message_type());
        if (field->type() == google::protobuf::FieldDescriptor::TYPE_BYTES && member->is_string())
            std::erase_if(member->get_ref<std::string&>(), [](char c) { return c == '\n' || c == '\r'; });
        ++member;
    }
}

// Parses the JSON into `message`. If protobuf refuses it, tries once more without what only etcd accepts.
//
// Protobuf's option ignore_unknown_fields is not used, because it also ignores unknown enum names. A
// misspelled comparison such as "GRAETER" would then silently become the default, EQUAL.
Result<void> read_json(const std::string& object, google::protobuf::Message& message) {
    if (!json::is_within({.elements_max = kRequestItemsMax}, object)) return too_many_items();
    auto status = google::protobuf::util::JsonStringToMessage(object, &message);
    if (status.ok()) return {};

    message.Clear();
    if (nlohmann::json value = json::parse_document(object); !value.is_discarded()) {
        erase_what_etcd_ignores(value, *message.GetDescriptor());
        const std::string text = std::exchange(value, {}).dump();
        status = google::protobuf::util::JsonStringToMessage(text, &message);
    }
    if (!status.ok()) return Error{std::string(status.message()).substr(0, kParseErrorBytesMax)};
    return {};
}

template <typename Message>
Result<Message> parse(Encoded body) {
    Message message;
    if (body.encoding == Encoding::kGrpc) {
        if (const auto read = read_grpc(body.bytes, message); !read) return read.error();
        return message;
    }

    Result<std::string> object = first_object(body.bytes);
    if (!object) return object.error();
    if (object->empty()) return message;

    if (const auto read = read_json(*object, message); !read) return read.error();
    return message;
}

using Parsed = std::variant<Request, HttpResponse>;

template <typename Message, typename Convert>
Parsed parse_as(Encoded body, Convert&& convert) {
    const Result<Message> message = parse<Message>(body);
    if (!message) return refuse(Code::kInvalidArgument, message.error().message);
    return Request(convert(*message));
}

template <typename Message>
Parsed parse_kv(Encoded body) {
    return parse_as<Message>(body, [](const Message& in) { return from_proto(in); });
}

// Checks only that the body is well-formed.
template <typename Message, typename Out>
Parsed parse_empty(Encoded body) {
    return parse_as<Message>(body, [](const Message&) { return Out{}; });
}

WatchCreate watch_create(const v3::WatchCreateRequest& in) {
    WatchCreate out;
    out.watch_id = in.watch_id();
    out.request.range = {in.key(), in.range_end()};
    // As in etcd, an empty key means the smallest possible key.
    if (in.key().empty()) out.request.range.key.assign(1, '\0');
    out.request.start = {in.start_revision()};
    out.request.prev_kv = in.prev_kv();
    out.request.progress_notify = in.progress_notify();
    out.request.fragment = in.fragment();
    for (const int filter : in.filters()) {
        if (filter == v3::WatchCreateRequest::NOPUT) out.request.no_put = true;
        if (filter == v3::WatchCreateRequest::NODELETE) out.request.no_delete = true;
    }
    return out;
}

Request watch_message(const v3::WatchRequest& in) {
    switch (in.request_union_case()) {
        case v3::WatchRequest::kCreateRequest:
            return watch_create(in.create_request());
        case v3::WatchRequest::kCancelRequest:
            return WatchCancel{in.cancel_request().watch_id()};
        case v3::WatchRequest::kProgressRequest:
            return WatchProgress{};
        case v3::WatchRequest::REQUEST_UNION_NOT_SET:
            break;
    }
    return WatchNothing{};
}

template <typename Urls>
std::vector<std::string> strings(const Urls& urls) {
    return {urls.begin(), urls.end()};
}

Parsed parse_lease_call(Call call, Encoded body) {
    switch (call) {
        case Call::kLeaseGrant:
            return parse_as<v3::LeaseGrantRequest>(
                body, [](const auto& in) { return store::LeaseGrantRequest{{in.id()}, in.ttl()}; });
        case Call::kLeaseRevoke:
            return parse_as<v3::LeaseRevokeRequest>(
                body, [](const auto& in) { return store::LeaseRevokeRequest{.id = {in.id()}}; });
        case Call::kLeaseKeepAlive:
            return parse_as<v3::LeaseKeepAliveRequest>(
                body, [](const auto& in) { return LeaseKeepAlive{{in.id()}}; });
        case Call::kLeaseTimeToLive:
            return parse_as<v3::LeaseTimeToLiveRequest>(
                body, [](const auto& in) { return LeaseTimeToLive{{in.id()}, in.keys()}; });
        default:
            return parse_empty<v3::LeaseLeasesRequest, LeaseLeases>(body);
    }
}

// Parses a request that changes the leader's key.
template <typename Message, typename Change>
Parsed parse_leaders_change(Encoded body, Change&& change) {
    const Result<Message> message = parse<Message>(body);
    if (!message) return refuse(Code::kInvalidArgument, message.error().message);
    if (!message->has_leader()) return refuse(Code::kUnknown, "\"leader\" field must be provided");
    const v3::LeaderKey& leader = message->leader();
    return Request(if_created_at(leader.key(), {leader.rev()}, {change(*message)}));
}

Parsed parse_election_call(Call call, Encoded body) {
    switch (call) {
        case Call::kLock:
            return parse_as<v3::LockRequest>(
                body, [](const auto& in) { return Candidate{in.name(), {in.lease()}, {}}; });
        case Call::kUnlock:
            return parse_as<v3::UnlockRequest>(
                body, [](const auto& in) { return store::DeleteRequest{.range = {in.key(), {}}}; });
        case Call::kCampaign:
            return parse_as<v3::CampaignRequest>(
                body, [](const auto& in) { return Candidate{in.name(), {in.lease()}, in.value()}; });
        case Call::kProclaim:
            return parse_leaders_change<v3::ProclaimRequest>(body, [](const auto& in) {
                store::PutRequest put;
                put.key = in.leader().key();
                put.value = in.value();
                put.lease = {in.leader().lease()};
                return put;
            });
        case Call::kResign:
            return parse_leaders_change<v3::ResignRequest>(
                body, [](const auto& in) { return store::DeleteRequest{.range = {in.leader().key(), {}}}; });
        default:
            return parse_as<v3::LeaderRequest>(body, [](const auto& in) { return leader_of(in.name()); });
    }
}

Parsed parse_member_call(Call call, Encoded body) {
    switch (call) {
        case Call::kMemberAdd:
            return parse_as<v3::MemberAddRequest>(
                body, [](const auto& in) { return MemberAdd{strings(in.peerurls()), in.islearner()}; });
        case Call::kMemberRemove:
            return parse_as<v3::MemberRemoveRequest>(body,
                                                     [](const auto& in) { return MemberRemove{in.id()}; });
        case Call::kMemberUpdate:
            return parse_as<v3::MemberUpdateRequest>(
                body, [](const auto& in) { return MemberUpdate{in.id(), strings(in.peerurls())}; });
        case Call::kMemberPromote:
            return parse_as<v3::MemberPromoteRequest>(body,
                                                      [](const auto& in) { return MemberPromote{in.id()}; });
        default:
            return parse_as<v3::MemberListRequest>(
                body, [](const auto& in) { return MemberList{in.linearizable()}; });
    }
}

}  // namespace

std::variant<Call, HttpResponse> find_call(std::string_view method, std::string_view target) {
    std::string path(target.substr(0, target.find('?')));
    constexpr std::string_view kOldPrefix = "/v3beta/";  // the prefix in etcd 3.3
    if (path.starts_with(kOldPrefix)) path.replace(0, kOldPrefix.size(), "/v3/");

    const auto it =
        std::find_if(kCalls.begin(), kCalls.end(), [&path](const auto& row) { return row.first == path; });
    constexpr std::string_view kText = "text/plain; charset=utf-8";
    if (it == kCalls.end()) {
        return HttpResponse{404, kText, path.starts_with("/v3/") ? "Not Found\n" : "404 page not found\n"};
    }
    if (method != "POST") return HttpResponse{405, kText, "Method Not Allowed\n"};
    return it->second;
}

std::variant<Call, HttpResponse> find_grpc_call(std::string_view method, std::string_view path) {
    for (const auto& [known, call] : kGrpcCalls) {
        if (method == "POST" && path == known) return call;
    }
    return refuse(Code::kUnimplemented, "Outrider's control plane does not support " +
                                            std::string(path.substr(0, kQuotedPathBytesMax)));
}

std::variant<Request, HttpResponse> parse_request(Call call, std::string_view bytes, Encoding encoding) {
    const Encoded body{bytes, encoding};
    switch (call) {
        case Call::kRange:
            return parse_kv<v3::RangeRequest>(body);
        case Call::kPut:
            return parse_kv<v3::PutRequest>(body);
        case Call::kDeleteRange:
            return parse_kv<v3::DeleteRangeRequest>(body);
        case Call::kTxn:
            return parse_kv<v3::TxnRequest>(body);
        case Call::kCompaction:
            return parse_as<v3::CompactionRequest>(
                body, [](const auto& in) { return store::CompactRequest{{in.revision()}}; });
        case Call::kLeaseGrant:
        case Call::kLeaseRevoke:
        case Call::kLeaseKeepAlive:
        case Call::kLeaseTimeToLive:
        case Call::kLeaseLeases:
            return parse_lease_call(call, body);
        case Call::kWatch:
            return parse_as<v3::WatchRequest>(body, watch_message);
        case Call::kStatus:
        case Call::kAuthStatus:
            return parse_empty<v3::StatusRequest, StatusCall>(body);
        case Call::kHealth:
            return parse_empty<v3::HealthCheckRequest, StatusCall>(body);
        case Call::kMoveLeader:
            return parse_as<v3::MoveLeaderRequest>(body,
                                                   [](const auto& in) { return MoveLeader{in.targetid()}; });
        case Call::kHash:
            // Reject a request for the hash at a specific revision. The revision is the only field of a
            // HashKV request, so any non-empty message specifies a revision.
            if (encoding == Encoding::kGrpc && bytes.size() > grpc::kPrefixSize)
                return refuse(Code::kInvalidArgument, "only the latest state has a hash: omit the revision");
            return parse_empty<v3::HashRequest, HashCall>(body);
        case Call::kDefragment:
            return parse_empty<v3::DefragmentRequest, DefragmentCall>(body);
        case Call::kAlarm:
            return parse_empty<v3::AlarmRequest, AlarmCall>(body);
        case Call::kSnapshot:
            return parse_empty<v3::SnapshotRequest, SnapshotCall>(body);
        case Call::kMemberList:
        case Call::kMemberAdd:
        case Call::kMemberRemove:
        case Call::kMemberUpdate:
        case Call::kMemberPromote:
            return parse_member_call(call, body);
        case Call::kSessionOpen:
            return parse_empty<v3::SessionOpenRequest, SessionOpen>(body);
        case Call::kSessionClose:
            return parse_as<v3::SessionCloseRequest>(
                body, [](const auto& in) { return SessionClose{in.session()}; });
        case Call::kAuthenticate:
            return parse_as<v3::AuthenticateRequest>(
                body, [](const auto& in) { return Authenticate{in.password()}; });
        case Call::kLock:
        case Call::kUnlock:
        case Call::kCampaign:
        case Call::kProclaim:
        case Call::kResign:
        case Call::kLeader:
        case Call::kObserve:
            return parse_election_call(call, body);
    }
    return refuse(Code::kUnimplemented, "unknown call");
}

Result<std::optional<std::string>> MessageSplitter::next(Encoding encoding) {
    const std::string_view rest = std::string_view(pending_).substr(consumed_);
    const Result<std::size_t> size = encoding == Encoding::kGrpc ? grpc_size(rest) : object_size(rest);
    if (!size) return size.error();
    if (*size == 0) return std::optional<std::string>();
    consumed_ += *size;
    return std::optional(std::string(rest.substr(0, *size)));
}

// Returns the size of the first JSON object, or 0 if the object is incomplete.
Result<std::size_t> MessageSplitter::object_size(std::string_view rest) {
    for (; scanned_ < rest.size(); ++scanned_) {
        const char c = rest[scanned_];
        if (depth_ == 0 && is_space(c)) continue;
        if (depth_ == 0 && c != '{') return Error{"each message on a stream must be a JSON object"};
        if (scanned_ >= kBodyBytesMax) break;
        if (in_string_) {
            if (escaped_)
                escaped_ = false;
            else if (c == '\\')
                escaped_ = true;
            else if (c == '"')
                in_string_ = false;
            continue;
        }

        if (c == '"') {
            in_string_ = true;
        } else if (c == '{' || c == '[') {
            ++depth_;
            if (depth_ > kJsonDepthMax) return Error{"the JSON is nested too deep"};
        } else if (c == '}' || c == ']') {
            --depth_;
            if (depth_ == 0) {
                const std::size_t size = scanned_ + 1;
                scanned_ = 0;
                return size;
            }
        }
    }
    if (rest.size() > kBodyBytesMax) return Error{"a message exceeds this server's size limit"};
    return std::size_t{0};
}

}  // namespace outrider::api
