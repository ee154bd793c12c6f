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
// kBodyBytesMax and kJsonDepthMax are enforced before parsing.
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

// etcd implements these calls as clients of its other services. They keep an error's text but lose its code.
constexpr bool is_election(Call call) {
    return call >= Call::kLock && call <= Call::kObserve;
}

// A client's token is a proof of this text (base/sha256.h). So it holds at every node and across restarts.
inline constexpr std::string_view kTokenText = "outrider quorum client";
// Probes make these calls without the secret, and so do etcd's clients before they authenticate.
constexpr bool is_open(Call call) {
    return call == Call::kAuthenticate || call == Call::kMemberList || call == Call::kHealth;
}

struct LeaseKeepAlive {
    store::LeaseId id;
};
struct LeaseTimeToLive {
    store::LeaseId id;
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
    std::uint64_t name = 0;  // session_name()
};

using Request = std::variant<store::RangeRequest, store::PutRequest, store::DeleteRequest, store::TxnRequest,
                             store::CompactRequest, store::LeaseGrantRequest, store::LeaseRevokeRequest,
                             LeaseKeepAlive, LeaseTimeToLive, LeaseLeases, WatchCreate, WatchCancel,
                             WatchProgress, WatchNothing, StatusCall, HashCall, DefragmentCall, AlarmCall,
                             SnapshotCall, MemberList, MemberAdd, MemberRemove, MemberUpdate, MemberPromote,
                             SessionOpen, SessionClose, Authenticate, Candidate, MoveLeader>;

// Returns the call, or a 404 or 405 with etcd's text. The query string is ignored.
std::variant<Call, HttpResponse> find_call(std::string_view method, std::string_view target);
// Returns the call for a path such as "/etcdserverpb.KV/Range", or UNIMPLEMENTED.
std::variant<Call, HttpResponse> find_grpc_call(std::string_view method, std::string_view path);

// Parses a unary call's body, or one message of a stream. For gRPC, `body` is exactly one prefixed message.
std::variant<Request, HttpResponse> parse_request(Call call, std::string_view body,
                                                  Encoding encoding = Encoding::kJson);

// Splits the body of a stream into messages. Input may arrive in pieces of any size.
class MessageSplitter {
  public:
    // Returns the next complete message, if any. After an error, every call returns that error.
    Result<std::optional<std::string>> next(Encoding encoding = Encoding::kJson);
    void add(std::string_view bytes) { pending_.erase(0, std::exchange(consumed_, 0)).append(bytes); }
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
