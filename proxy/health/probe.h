// Sends one health check to one endpoint, and judges the response. It runs on the main thread.
//
// A probe must pass within `timeout`, which includes connecting. Kind tcp needs an established connection.
// An unhealthy endpoint must also keep that connection open (health_checker.h).
// Kind http needs a status of expect_status, and a body that contains expect_body. Beyond 64 KiB the
// body is read only until that text is found.
// Kind grpc needs the status SERVING.
//
// A check of an endpoint's own port names the endpoint's service, and fails if another service refuses it.
// After such a refusal of a request, kind tcp asks for the service too (http::NamedService::is_probe).
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "base/http2/fetch.h"
#include "base/uv/loop.h"
#include "config/settings/settings.h"
#include "proxy/health/endpoint_address.h"

namespace outrider::proxy {

enum class ProbeResult : std::uint8_t {
    kPassed,
    kFailed,
    kTimedOut,
    kRefused,  // see refusal_reason()
    kUnknown,  // no descriptor, or outdated
};
// `reason` says why the probe did not pass. `applied` is the response's Outrider-Applied, whatever its
// status.
using ProbeDone =
    std::function<void(ProbeResult result, const std::string& reason, const std::string& applied)>;

// Judges the failure of a fetch that sent nothing. Returns null unless the endpoint counts as refusing.
const char* refusal_reason(const http::FetchFailure& failure);

// Returns true if the check goes to another port than the endpoint's requests.
bool checks_other_port(const config::HealthSettings& settings, const EndpointAddress& endpoint);

http::Fetch start_probe(uv::Loop& loop, const config::HealthSettings& settings,
                        const EndpointAddress& endpoint, config::Protocol protocol, ProbeDone done);

}  // namespace outrider::proxy
