// Prevents a request from being served by the wrong service. That could happen when a sidecar of another
// service takes over an endpoint's address.
//
// A caller names the service in Outrider-Service. A sidecar of another service responds with 421 and
// "Outrider-Service: refused" before it routes the request, and the caller resends even a POST elsewhere. A
// listener that requires TLS does not parse plain-text requests, so it adds the header to its 400 response
// without knowing which service was named.
//
// A forged refusal would cause a request to be executed twice, so there are two defenses:
//   * a sidecar removes the header from every response that it passes on
//   * a refusal has no Via. A sidecar adds Via to every response that it passes on, and so do other proxies
//
// A server that is not a sidecar refuses nothing, and may respond with 200. A sidecar therefore confirms each
// response to a request that named its service, or came from a member of its group, with
// "Outrider-Service: confirmed". Its callers pass on no success without that header.
//
// A caller cannot keep a large body for a resend. So on a connection's first request, the caller holds the
// body back until the receiver confirms that it is the right sidecar. That confirmation is called the
// go-ahead (RequestBody::kBeforeGoAhead).
#pragma once

#include <cstdint>
#include <string_view>

#include "base/http/message.h"

namespace outrider::http {

inline constexpr std::string_view kServiceField = "Outrider-Service";
inline constexpr std::string_view kGoAheadField = "Outrider-Go-Ahead";
inline constexpr int kServiceRefusedStatus = 421;
inline constexpr std::string_view kServiceRefused = "refused";
inline constexpr std::string_view kServiceConfirmed = "confirmed";

// Says why an endpoint is unusable after a success that is not confirmed.
inline constexpr const char* kNotConfirmedReason = "this address belongs to a server that is not a sidecar";

// Says what a request's sender expects of the receiving sidecar.
struct NamedService {
    // The request names no service, the receiver's service, or another service.
    enum class Match : std::uint8_t { kUnnamed, kOwn, kOther };
    Match match = Match::kUnnamed;

    // The request names the receiver's service, and asks for a go-ahead before it sends a large body.
    bool wants_go_ahead = false;

    // The request has kGoAheadField. A follower that forwards a large body to its leader sends that header
    // without naming a service.
    bool has_go_ahead_field = false;

    // The request is "OPTIONS *" with "Max-Forwards: 0", and only asks which service has this address.
    bool is_probe = false;
};

// Reads kServiceField and kGoAheadField of a received request, and marks both as dropped. A sidecar with an
// empty `own_service` belongs to no service.
NamedService take_named_service(const RequestHead& head, std::string_view own_service);

// Marks kServiceField as dropped. Call this for each response that is passed on.
void drop_service_field(const ResponseHead& head);

// Returns true if a sidecar has refused the request without executing it. Call this only for the response to
// a request that named a service.
bool is_service_refusal(const ResponseHead& head);

// Returns true if the response carries a sidecar's confirmation.
bool is_confirmed(const ResponseHead& head);

// Takes a refusal, and returns a static text that says why its endpoint is unusable.
std::string_view service_refusal_reason(const ResponseHead& head);

}  // namespace outrider::http
