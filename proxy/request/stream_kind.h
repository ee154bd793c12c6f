// Tells the responses that may never end from those that a drain or a pause can wait for. Pure.
#pragma once

#include <cstdint>

#include "base/time.h"

namespace outrider::policy {

// The kinds are ordered by the harm that an early end does.
enum class StreamKind : std::uint8_t {
    kSubscription,    // its client reconnects
    kStreamedResult,  // gRPC, or a POST's events
    kNone,
};

struct StreamSituation {
    bool tunnel = false;
    bool event_stream = false;  // text/event-stream without a length
    bool get = false;
    bool grpc = false;
    bool request_complete = false;
    bool response_begun = false;
    bool runs_to_completion = false;
};

constexpr StreamKind stream_kind(const StreamSituation& call) {
    if (call.tunnel) return StreamKind::kSubscription;
    // An early end would make the key's outcome unknown, and the route's timeout bounds such a request.
    if (call.runs_to_completion) return StreamKind::kNone;
    if (call.event_stream) return call.get ? StreamKind::kSubscription : StreamKind::kStreamedResult;
    // Only the schema says whether a method streams. A unary call is in these two states only briefly.
    return call.grpc && (call.response_begun || !call.request_complete) ? StreamKind::kStreamedResult
                                                                        : StreamKind::kNone;
}

// True if a hand-over ends this stream instead of waiting for it. A unary call and a short result look like
// streams for a moment, so they get a second. `age` counts from when the call became a stream.
constexpr bool is_lasting(StreamKind kind, Duration age) {
    return kind == StreamKind::kSubscription || (kind != StreamKind::kNone && age >= std::chrono::seconds(1));
}

}  // namespace outrider::policy
