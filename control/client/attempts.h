// Decides what follows an attempt at one endpoint: deliver the response, fail over, or report an unknown
// outcome. Pure.
//
// A write must not be retried while its first copy may have taken effect, or still may. A delayed copy would
// undo what others have written since. So a write fails over only if it was never sent, or was refused before
// the proposal. Otherwise its outcome is unknown. Three kinds of call can always be retried:
//   * Effect::kRead
//   * Effect::kRepeatable: the write is idempotent, like a revocation or a grant with a client-chosen lease
//     id
//   * Effect::kSession: the cluster deduplicates the write
//
// In a session, an error from applying the command also holds for its earlier copies. An error raised without
// looking at the session says nothing about them.
//
// The error texts come from etcd's api/v3rpc/rpctypes/error.go. etcdserver/v3_server.go of release 3.4 shows
// which errors are raised before the proposal.
#pragma once

#include <cstdint>
#include <string_view>

namespace outrider::client {

enum class Effect : std::uint8_t {
    kRead,        // changes nothing
    kRepeatable,  // idempotent
    kOnce,
    kSession,  // deduplicated by a client session
};

struct AttemptEnd {
    enum class Kind : std::uint8_t {
        kResponded,  // status and text are set
        // No byte was sent, or the endpoint must ignore the request (RFC 9112 section 9.6).
        kNotSent,
        kLost,       // connection closed before the response
        kMalformed,  // invalid response
        kTimedOut,   // the attempt timeout passed
    };
    Kind kind = Kind::kResponded;
    int http_status = 200;
    int code = 0;  // gRPC code
    // Holds the refusal's `error` field, which identifies the error, and not its longer `message`.
    std::string_view text = {};
    // True if the node refused the quorum's secret (refuses_secret() in wire.h).
    bool secret_refused = false;
};

enum class AttemptDecision : std::uint8_t {
    kDeliver,   // return the response or refusal
    kFailover,  // retry, preferring another endpoint
    kUnknown,   // may have taken effect
    // The write took no effect, and never will in this session.
    kNewSession,
};
// `maybe_applied` says that an earlier attempt may have taken effect. Only kSession uses it.
AttemptDecision decide(const AttemptEnd& end, Effect effect, bool maybe_applied = false);

// Says whether the endpoint is to blame and should be put into backoff.
bool endpoint_at_fault(const AttemptEnd& end);

// Says whether the endpoint refuses the caller, and not only this call. Waiting does not mend that.
bool denies_access(const AttemptEnd& end);

// Says whether this attempt certainly changed nothing.
bool without_effect(const AttemptEnd& end);

}  // namespace outrider::client
