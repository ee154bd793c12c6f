// Lists the calls that Client can make, and converts their messages to and from JSON. The JSON is proto3's
// mapping, as in etcd's gateway. Pure.
//
// The caller bounds the size of a response, and protobuf's parser bounds its nesting (100). Unknown fields
// are ignored, because newer servers add fields.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <type_traits>

#include "base/result.h"
#include "base/tls/options.h"
#include "control/api/convert.h"
#include "control/client/attempts.h"
#include "control/proto/gateway.pb.h"
#include "control/proto/session.pb.h"

namespace outrider::client {

namespace v3 = outrider::control::v3;

// Maps a request's type to its response's type, its HTTP path and its Effect. If `kLine` is true, the server
// responds with a stream, whose first line is the response.
template <typename Request>
struct Rpc;

template <typename R>
struct UnaryRpc {
    using Response = R;
    static constexpr bool kLine = false;
};

#define OUTRIDER_RPC(REQUEST, PATH, EFFECT)                              \
    template <>                                                          \
    struct Rpc<v3::REQUEST##Request> : UnaryRpc<v3::REQUEST##Response> { \
        static constexpr const char* kPath = "/v3/" PATH;                \
        static constexpr Effect kEffect = Effect::EFFECT;                \
    }
OUTRIDER_RPC(Range, "kv/range", kRead);
OUTRIDER_RPC(Put, "kv/put", kOnce);
OUTRIDER_RPC(DeleteRange, "kv/deleterange", kOnce);
OUTRIDER_RPC(Txn, "kv/txn", kOnce);
OUTRIDER_RPC(Compaction, "kv/compaction", kRepeatable);
OUTRIDER_RPC(LeaseGrant, "lease/grant", kOnce);
OUTRIDER_RPC(LeaseRevoke, "lease/revoke", kRepeatable);
OUTRIDER_RPC(LeaseTimeToLive, "lease/timetolive", kRead);
OUTRIDER_RPC(LeaseLeases, "lease/leases", kRead);
OUTRIDER_RPC(Status, "maintenance/status", kRead);
OUTRIDER_RPC(Hash, "maintenance/hash", kRead);
OUTRIDER_RPC(Defragment, "maintenance/defragment", kRepeatable);
OUTRIDER_RPC(MemberList, "cluster/member/list", kRead);
OUTRIDER_RPC(MemberAdd, "cluster/member/add", kOnce);
OUTRIDER_RPC(MemberRemove, "cluster/member/remove", kOnce);
OUTRIDER_RPC(MemberUpdate, "cluster/member/update", kOnce);
OUTRIDER_RPC(MemberPromote, "cluster/member/promote", kOnce);
// Opening a session is retried like a read, because a surplus session only expires unused.
OUTRIDER_RPC(SessionOpen, "session/open", kRead);
OUTRIDER_RPC(SessionClose, "session/close", kRepeatable);
#undef OUTRIDER_RPC

// Lists the requests that can be sent in a client session, as api::takes_session() does.
template <typename Request>
inline constexpr bool kTakesSession =
    std::is_same_v<Request, v3::PutRequest> || std::is_same_v<Request, v3::DeleteRangeRequest> ||
    std::is_same_v<Request, v3::TxnRequest> || std::is_same_v<Request, v3::CompactionRequest> ||
    std::is_same_v<Request, v3::LeaseGrantRequest> || std::is_same_v<Request, v3::LeaseRevokeRequest>;

template <>
struct Rpc<v3::LeaseKeepAliveRequest> {
    using Response = v3::LeaseKeepAliveResponse;
    using Line = v3::LeaseKeepAliveLine;
    static constexpr bool kLine = true;
    static constexpr const char* kPath = "/v3/lease/keepalive";
    static constexpr Effect kEffect = Effect::kRepeatable;
};
inline constexpr const char* kWatchPath = "/v3/watch";

// Returns the header line that presents the secrets, or "" without secrets. etcd ignores the header.
//
// With tls::Mode::kSecret the result is "" too, because the handshake proves the secret. A server that knows
// only a retired secret must not receive the token for its replacement.
std::string token_field(std::span<const std::string> secrets, tls::Mode mode);

// Returns the error that a node sends for a wrong token. A rejected pre-shared key is reported the same way.
v3::Refusal wrong_secret_refusal();

// Returns true if a node of the control plane refused the call because the secret is missing or wrong.
bool refuses_secret(const v3::Refusal& refusal);

using api::to_json;

// Parses `text` into `message`. Returns false if `text` is not valid JSON for that message's type.
bool from_json(std::string_view text, google::protobuf::Message& message);

// Returns the cluster ID in the header of a JSON response, or 0 if it has none. The rest of the response is
// not parsed, because it may be large.
std::uint64_t cluster_id_in(std::string_view response);

// Parses the API error in a response body. In the result, `error` identifies the error, and `message`
// explains it to people. A body that is no API error yields code 0 and a message that names the HTTP status.
v3::Refusal refusal_from(int http_status, std::string_view body);

// Converts an error that arrived as a line of a stream.
v3::Refusal refusal_from(const v3::StreamError& error);

// Converts a refusal for decide(). `refusal` must outlive the result.
AttemptEnd to_attempt_end(int http_status, const v3::Refusal& refusal);

// Returns the exclusive end of the range of all keys with this prefix. The result is "\0", which means no
// end, if no key sorts after that range.
std::string prefix_end(std::string_view prefix);

}  // namespace outrider::client
