// Maps an HTTP path to a call, and parses the call's body as JSON or gRPC.
//
// The parser accepts what etcd's gateway accepts (recorded in tests/control/api/golden.json):
//   * Field names are as in the schema or in camelCase. Unknown fields are ignored.
//   * A unary call takes the first JSON value of its body and ignores the rest.
//   * Null and an empty body are an empty request.
//   * Base64 may contain line breaks, as Go's decoder allows.
//   * /v3beta/ (etcd 3.3) is an alias of /v3/.
//
// Unlike etcd, the parser also accepts unpadded and URL-safe base64: readers of RFC 8259 differ on this, and
// proto3's JSON mapping allows both. The error texts for malformed JSON are ours; etcd's come from Go.
//
// kBodyBytesMax, kJsonDepthMax and kRequestItemsMax are enforced before parsing.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "base/result.h"
#include "control/api/election.h"
#include "control/api/errors.h"
#include "control/store/types.h"
#include "control/store/watch_hub.h"

namespace outrider::api {

// Bounds a body, or one message of a stream. It fits etcd's 1.5 MiB request in base64, with headroom.
inline constexpr std::size_t kBodyBytesMax = std::size_t{4} << 20;

inline constexpr std::size_t kJsonDepthMax = 64;

// Bounds the entries of all lists of a request, such as the comparisons and operations of nested
// transactions. It is more than the operations that fit store::Limits::request_bytes_max.
inline constexpr std::size_t kRequestItemsMax = 100'000;

// Lists the methods of the API. A "stream" has many request and response messages.
enum class Call : std::uint8_t {
    kRange,
    kPut,
    kDeleteRange,
    kTxn,
    kCompaction,
    kLeaseGrant,
    kLeaseRevoke,
    kLeaseKeepAlive,  // stream
    kLeaseTimeToLive,
    kLeaseLeases,
    kWatch,  // stream
    kStatus,
    kHash,
    kDefragment,
    kAlarm,
    kSnapshot,  // streaming response
    kMemberList,
    kMemberAdd,
    kMemberRemove,
    kMemberUpdate,
    kMemberPromote,
    kSessionOpen,  // outrider only, see session.h
    kSessionClose,
    kAuthenticate,
    kAuthStatus,
    kLock,
    kUnlock,
    kCampaign,
    kProclaim,
    kResign,
    kLeader,
    kObserve,     // streaming response
    kMoveLeader,  // only in gRPC
    kHealth,      // only in gRPC
};

// Returns true for the calls of locks and elections. etcd implements them as clients of its other services,
// so their errors keep the text but lose the code.
constexpr bool is_election(Call call) {
    return call >= Call::kLock && call <= Call::kObserve;
}

// A client's token is derived from the control plane's secret and this text (proofs_of() in base/sha256.h).
// So the token is valid at every node, and across restarts.
// Never change the text, or nodes would reject the clients of other releases.
inline constexpr std::string_view kTokenText = "outrider quorum client";

// Returns true for the calls that need no token. Probes make them, and so do etcd's clients
// before they authenticate.
constexpr bool is_open(Call call) {
    return call == Call::kAuthenticate || call == Call::kMemberList || call == Call::kHealth;
}

// The following structs are the parsed requests that have no type in control/store/types.h.
struct LeaseKeepAlive {
    store::LeaseId id;
};

struct LeaseTimeToLive {
    store::LeaseId id;

    // If true, the response lists the lease's keys.
    bool keys = false;
};

struct LeaseLeases {};
struct WatchCreate {
    store::WatchRequest request;
    std::int64_t watch_id = 0;  // 0: the server chooses
};

struct WatchCancel {
    std::int64_t watch_id = 0;
};

struct WatchProgress {};
struct WatchNothing {};  // empty message; etcd ignores it
struct StatusCall {};
struct HashCall {};
struct DefragmentCall {};
struct AlarmCall {};
struct SnapshotCall {};
struct MemberList {
    bool linearizable = false;
};

struct MemberAdd {
    std::vector<std::string> peer_urls;
    bool learner = false;
};

struct MemberRemove {
    std::uint64_t id = 0;
};

struct MemberUpdate {
    std::uint64_t id = 0;
    std::vector<std::string> peer_urls;
};

struct MemberPromote {
    std::uint64_t id = 0;
};

struct MoveLeader {
    std::uint64_t id = 0;
};

struct Authenticate {
    std::string password;
};

struct SessionOpen {};
struct SessionClose {
    // The session as clients know it (session_name() in session.h).
    std::uint64_t name = 0;
};

using Request = std::variant<store::RangeRequest, store::PutRequest, store::DeleteRequest, store::TxnRequest,
                             store::CompactRequest, store::LeaseGrantRequest, store::LeaseRevokeRequest,
                             LeaseKeepAlive, LeaseTimeToLive, LeaseLeases, WatchCreate, WatchCancel,
                             WatchProgress, WatchNothing, StatusCall, HashCall, DefragmentCall, AlarmCall,
                             SnapshotCall, MemberList, MemberAdd, MemberRemove, MemberUpdate, MemberPromote,
                             SessionOpen, SessionClose, Authenticate, Candidate, MoveLeader>;

// Returns the JSON call for a target such as "/v3/kv/range", or a 404 or 405 response with etcd's text. The
// query string is ignored.
std::variant<Call, HttpResponse> find_call(std::string_view method, std::string_view target);

// Returns the call for a path such as "/etcdserverpb.KV/Range", or UNIMPLEMENTED.
std::variant<Call, HttpResponse> find_grpc_call(std::string_view method, std::string_view path);

// Parses a unary call's body, or one message of a stream. For gRPC, `body` must be exactly one message with
// its length prefix. Returns the request, or the error response for a malformed or oversized body.
std::variant<Request, HttpResponse> parse_request(Call call, std::string_view body,
                                                  Encoding encoding = Encoding::kJson);

// Splits the body of a stream into messages. Input may arrive in pieces of any size.
class MessageSplitter {
  public:
    // Returns the next message for parse_request(), or nothing if more input is needed. Fails if the message
    // is too large, too deeply nested, compressed or not an object. The caller must then end the stream.
    Result<std::optional<std::string>> next(Encoding encoding = Encoding::kJson);

    // Appends a copy of `bytes` to the input.
    void add(std::string_view bytes) {
        pending_.erase(0, consumed_);
        consumed_ = 0;
        pending_.append(bytes);
    }

    // Counts the buffered bytes that next() has not returned.
    std::size_t pending() const { return pending_.size() - consumed_; }

  private:
    Result<std::size_t> object_size(std::string_view rest);

    std::string pending_;
    std::size_t consumed_ = 0;  // offset into pending_
    std::size_t scanned_ = 0;   // counted from consumed_
    std::size_t depth_ = 0;
    bool in_string_ = false;
    bool escaped_ = false;
};

}  // namespace outrider::api
