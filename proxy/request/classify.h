// Translates how an attempt ended, over HTTP/1.1, HTTP/2 or gRPC, for each of its readers: policy::next_step,
// the client, the metrics and the endpoint's health.
#pragma once

#include <cstdint>
#include <string_view>

#include "base/http/client_stream.h"
#include "base/time.h"
#include "filters/retry/attempt_result.h"
#include "proxy/failure/problem.h"

namespace outrider::proxy {

class Request;

// Names the label `outcome` of outrider_upstream_attempts_total.
enum class AttemptOutcome : std::uint8_t {
    kSuccess,  // complete response, any status
    kConnectFailed,
    kConnectTimeout,
    kReset,
    kIncomplete,
    kProtocolError,
    kTimeout,
    kCanceled,     // client gone, or route timeout
    kDiscarded,    // retried, or another attempt won
    kRefused,      // HTTP/2 says "not processed"
    kMisdirected,  // refused by another service
    kReturned,     // pipelined, and got no response
};

struct ErrorClass {
    policy::AttemptEnd end;
    Failure failure;  // what the client gets
    AttemptOutcome outcome;
    std::string_view text;  // for logs and health reports
};

ErrorClass classify_error(http::ClientError error);

policy::AttemptResult classify_failure(const http::ClientFailure& failure);

// Returns the head's status, or the status that the code in the head of a gRPC response maps to.
int effective_status(const Request& request, const http::ResponseHead& head);

policy::AttemptResult classify_response(const Request& request, const http::ResponseHead& head, WallTime now);

}  // namespace outrider::proxy
