// Every failure that outrider answers itself, in ONE place: its status, Proxy-Status error (RFC 9209), log flag and sentence.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/http/grpc.h"
#include "filters/flags.h"

namespace outrider::proxy {

enum class Failure : std::uint8_t {
    kNoRoute,
    kBadRequest,     // status and reason come from the parser
    kConnectMethod,  // CONNECT is not served
    kNoRangesKey,    // the request lacks the key of [route.ranges]
    kNoEndpoint,     // the cluster has none
    kConnectRefused,
    kNoResources,  // for a connection to the upstream: descriptors, ports, memory
    kConnectTimeout,
    kTlsProtocol,
    kTlsCertificate,
    kTlsAlert,
    kCallerNotAllowed,
    kUpstreamReset,  // closed before a response
    kUpstreamIncomplete,
    kUpstreamProtocol,
    kUpstreamTimeout,  // no byte for read_timeout
    kRouteTimeout,     // the whole exchange took too long
    kTooManyConnections,
    kTooManyRequests,  // cluster.limits.max_requests
    kTooManyPending,   // cluster.limits.max_pending
    kRateLimited,
    kShed,           // the route's adaptive limit
    kFaultInjected,  // the status is the configuration's
    kDeadlinePassed,
    kLoop,
    kWriteTimeout,  // the upstream takes no more of the request
    kHeadTooLarge,  // for the upstream
    kRetryRefused,  // after an attempt that may have been executed
    // Guarded routes:
    kNotLeading,   // nothing of the request has left, and this process does not lead any more
    kNotHere,      // another member forwarded the request to this process, which does not lead
    kWrongMember,  // Outrider-Member matches no group
    kNoLeader,
    kLeaderLost,
    kReaderBehind,  // the client reads a shared response so slowly that it is not kept any more
    // Batches:
    kBatchMember,  // the body does not fit the format
    kBatchMemberTooLarge,
    kBatchFull,    // too many wait for a call
    kBatchAnswer,  // it cannot be taken apart
    // Idempotency keys:
    kKeyMissing,
    kKeyMalformed,
    kKeyReused,  // with another request
    kKeyOtherCredentials,
    kKeyInFlight,
    kKeyWaitedTooLong,
    kKeyDone,         // the response was not recorded
    kKeyUnknownCut,   // the upstream's connection broke off
    kKeyUnknownLost,  // the first request's sidecar died
    kKeyBodyTooLarge,
    kKeyBodiesHeld,  // too many bytes are held
    kKeyStoreFull,
    kKeyStoreFailed,
};

inline bool is_of_tls(Failure failure) {
    return failure == Failure::kTlsProtocol || failure == Failure::kTlsCertificate ||
           failure == Failure::kTlsAlert;
}

// True for a failure that tells the client that no upstream has executed its request.
bool says_not_executed(Failure failure);

// True for a response that the next proxy has written itself (RFC 9209), and that has Retry-After.
bool proxy_asks_for_retry(const http::ResponseHead& head);

struct Problem {
    int status = 500;
    std::string_view proxy_status;  // error token of RFC 9209 section 2.3
    std::string_view detail;        // one sentence for people
    filters::Flags flags;
    bool retry_after = false;
    std::string_view type{};           // a URI; idempotency keys only
    std::optional<grpc::Code> code{};  // for gRPC; default: as its status
};

Problem problem_for(Failure failure);

// The body of a failure: application/problem+json (RFC 9457). Empty members are left out.
struct ProblemDocument {
    std::string_view type;  // empty: about:blank
    int status = 500;
    std::string_view detail;
    std::string_view request_id;
    std::string_view policy;  // where the promise about idempotency is published
    std::string_view key;     // as /idempotency/{store}/{key} takes it
    // Adds the member "error". Stripe's Node library takes any JSON body without it for a success.
    bool with_error = false;
};
std::string problem_json(const ProblemDocument& document);

// "node; error=token; details=\"…\"" with the node as a token or a quoted string (RFC 9209 section 2).
std::string proxy_status(std::string_view node, std::string_view error, std::string_view details);

}  // namespace outrider::proxy
