// Maps every locally generated failure, in ONE place, to its status, Proxy-Status error (RFC 9209), log flag,
// detail and hint.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/http/grpc.h"
#include "filters/flags.h"

namespace outrider::proxy {

enum class Failure : std::uint8_t {
    kNoRoute,
    kNoVersion,   // the sidecar is suspended
    kBadRequest,  // the parser supplies the status
    kClientTooSlow,
    kAmbiguousPath,
    kOtherSpelling,
    kTlsRequired,  // by the listener
    kBodyTooLarge,
    kFieldsTooLarge,
    kTargetTooLong,
    kConnectMethod,  // CONNECT is not served
    kNoRangesKey,    // no key for [route.ranges]
    kNoEndpoint,     // the cluster has none
    kConnectRefused,
    kNoResources,  // out of descriptors, ports, memory
    kConnectTimeout,
    kTlsProtocol,
    kTlsCertificate,
    kTlsAlert,
    kCallerNotAllowed,
    kUpstreamReset,  // closed before a response
    kUpstreamIncomplete,
    kUpstreamProtocol,
    kUpstreamTimeout,  // no byte for read_timeout
    kRouteTimeout,     // the whole exchange timed out
    kTooManyConnections,
    kTooManyRequests,  // cluster.limits.max_requests
    kTooManyPending,   // cluster.limits.max_pending
    kRateLimited,
    kShed,           // the route's adaptive limit
    kFaultInjected,  // the status is configured
    kDeadlinePassed,
    kLoop,
    kWriteTimeout,  // the upstream stopped reading
    kHeadTooLarge,  // for the upstream
    kRetryRefused,  // an earlier attempt possibly executed
    kInternal,      // an expect() failed
    kStreamEnded,   // by a drain or a pause
    kPausedTooLong,
    kOtherService,      // Outrider-Service names another one
    kOnlyOtherService,  // no endpoint left after refusals
    // Guarded routes:
    kNotLeading,   // leadership lost before sending
    kMisdirected,  // forwarded to a non-leader
    kWrongMember,  // Outrider-Member matches no group
    kNoLeader,
    kLeaderLost,
    // Batches:
    kBatchMember,  // body in the wrong format
    kBatchMemberTooLarge,
    kBatchFull,      // the queue is full
    kBatchResponse,  // the response cannot be split
    kBatchRefused,   // perhaps stored in part
    // Idempotency keys:
    kKeyMissing,
    kKeyMalformed,
    kKeyReused,  // with another request
    kKeyOtherCredentials,
    kKeyInFlight,
    kKeyWaitedTooLong,
    kKeyDeliveryOpen,    // webhook: in flight, or cut
    kKeyDone,            // the response was not recorded
    kKeyUnknownAborted,  // the upstream's connection broke off
    kKeyUnknownLost,     // the first request's sidecar died
    kKeyBodyTooLarge,
    kKeyBodiesHeld,  // too many bytes are held
    kKeyStoreFull,
    kKeyStoreFailed,  // stays the last one
};
inline constexpr std::size_t kFailureCount = static_cast<std::size_t>(Failure::kKeyStoreFailed) + 1;

// Returns the failure for the status with which a parser has refused a request.
Failure failure_for_bad_request(int status);

inline bool is_tls_failure(Failure failure) {
    return failure == Failure::kTlsProtocol || failure == Failure::kTlsCertificate ||
           failure == Failure::kTlsAlert;
}

// True for a failure that tells the client that no upstream has executed its request.
bool says_not_executed(Failure failure);

// True for a response that the next proxy has written itself (RFC 9209), and that has Retry-After.
bool proxy_asks_for_retry(const http::ResponseHead& head);

// Says whose fault a failure is, and which settings help.
struct Hint {
    std::string_view cause;  // completes "503 by outrider: "
    // Holds keys of the configuration, such as "route.rate_limit.rate", separated by ", ". It is empty only
    // if no setting has a part in the error.
    std::string_view settings{};
    std::string_view advice{};  // for the operator
    // True if the client caused the error, or if the error is a normal step that the client handles.
    bool is_rejection = false;
};

struct Problem {
    Failure failure;
    int status = 500;
    std::string_view proxy_status;  // RFC 9209 section 2.3
    std::string_view detail;        // one sentence for people
    filters::Flags flags;
    bool retry_after = false;
    std::string_view type{};           // a URI; idempotency keys only
    std::optional<grpc::Code> code{};  // default: derived from the status
    Hint hint;
};

const Problem& problem_for(Failure failure);

// The body of a failure: application/problem+json (RFC 9457). Empty members are left out.
struct ProblemDocument {
    std::string_view type{};  // empty: about:blank
    int status = 500;
    std::string_view detail{};
    std::string_view request_id{};
    std::string_view policy{};  // URL of the idempotency policy
    std::string_view key{};     // as /idempotency/{store}/{key} takes it
    // Adds the member "error". Stripe's Node library takes any JSON body without it for a success.
    bool with_error = false;
    std::string_view settings{};  // see Hint
};
std::string problem_json(const ProblemDocument& document);

// Returns the page that a browser gets for a refused copy. `detail` must have no markup.
std::string refused_copy_html(std::string_view detail);

// "node; error=token; details=\"…\"" with the node as a token or a quoted string (RFC 9209 section 2).
std::string proxy_status(std::string_view node, std::string_view error, std::string_view details);

}  // namespace outrider::proxy
