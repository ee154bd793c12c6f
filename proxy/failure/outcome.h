// Holds the one definition of a failed request. The page, `outrider top`, the alerts, the metric
// outrider_http_failures_total and the judge of a rollout all read counts that outcome_of() has sorted. Pure.
//
// A request counts once, by what its client got. An attempt that a retry has hidden counts only for its
// endpoint.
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
    kRejection,  // the client's own doing
    kFailure,    // the operator must act
};

// Describes how a request ended. It has few values, so it serves as the key of counts.
struct Ending {
    enum class Client : std::uint8_t {
        kStayed,
        kLeft,     // at once, or during the response
        kGaveUp,   // after kWaitMin without a response
        kTooSlow,  // outrider ended the response
    };
    // A client that leaves sooner probably never wanted the response.
    static constexpr Duration kWaitMin = std::chrono::milliseconds(250);

    int status = 0;  // for gRPC, that of its code
    grpc::Code code = grpc::Code::kOk;
    std::optional<Failure> error{};  // outrider's own
    bool cut = false;                // `error` followed the response's head
    bool by_route = false;           // `respond` or `redirect`
    Client client = Client::kStayed;

    friend auto operator<=>(const Ending&, const Ending&) = default;
};

RequestOutcome outcome_of(const Ending& ending);

// Returns a phrase such as "429 by outrider: the rate limit was exceeded". It has no text from outside.
std::string describe(const Ending& ending);
// Adds the settings that help with outrider's own error to describe().
std::string explain(const Ending& ending);

}  // namespace outrider::proxy
