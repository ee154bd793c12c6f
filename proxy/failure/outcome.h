// Defines which requests count as failed. The admin UI, `outrider top`, the alerts, the metric
// outrider_http_failures_total and a rollout's canary phase all use this one definition. The functions are
// pure.
//
// A request counts once, by the response that its client got. A failed attempt that was retried counts only
// against its endpoint.
#pragma once

#include <compare>
#include <cstdint>
#include <optional>
#include <string>

#include "proxy/failure/problem.h"

namespace outrider::proxy {

enum class RequestOutcome : std::uint8_t {
    kSuccess,
    kRedirect,   // 3xx other than 304
    kRejection,  // caused by the client
    kFailure,    // the operator must act
};

// Describes how a request ended. Few combinations of the members occur, so an Ending serves as the key in
// tables of counts.
struct Ending {
    // Says whether the client waited for the whole response.
    enum class Client : std::uint8_t {
        kStayed,
        kLeft,     // early, or during the response
        kGaveUp,   // after kWaitMin without a response
        kTooSlow,  // outrider ended the response
    };

    // A client that leaves sooner probably never wanted the response.
    static constexpr Duration kWaitMin = std::chrono::milliseconds(250);

    // The response's status, or 0 if no response headers were sent. A gRPC call has the HTTP status that its
    // `code` maps to.
    int status = 0;

    grpc::Code code = grpc::Code::kOk;

    // This is set if outrider itself reported an error.
    std::optional<Failure> error{};

    // True if `error` came after the response headers, so that the client got a truncated response.
    bool cut = false;

    // True if the route's `respond` or `redirect` produced the response.
    bool by_route = false;

    Client client = Client::kStayed;

    // True if the response is a 5xx replayed from the key store, so the service never saw this request.
    bool replayed = false;

    friend auto operator<=>(const Ending&, const Ending&) = default;
};

// Classifies a request. A 5xx is a failure, and a 4xx or a client that left is a rejection. For outrider's
// own errors, Hint::is_rejection decides instead of the status.
RequestOutcome outcome_of(const Ending& ending);

// Returns true if the request counts as failed, although any client can get this ending from a healthy
// service.
bool any_client_can_cause(const Ending& ending);

// Returns true if the request got no response from the service, as happens while the service is down. Unlike
// a 500 from one handler, later successes show that such a problem is over.
bool suggests_outage(const Ending& ending);

// Returns a phrase such as "429 from Outrider: the rate limit was exceeded". The phrase quotes neither the
// client nor the upstream.
std::string describe(const Ending& ending);

// Returns describe(), followed by the settings that affect the error if there are any.
std::string explain(const Ending& ending);

}  // namespace outrider::proxy
