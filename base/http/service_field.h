// Keeps a request from a sidecar of another service, which may have taken over an endpoint's address.
//
// A caller names the service in Outrider-Service. A sidecar of another service responds with 421 and
// "Outrider-Service: refused" before it routes the request, and the caller resends even a POST elsewhere.
// A listener that requires TLS reads no plain text, so it adds the field to its 400 without knowing the name.
//
// A forged refusal would get a request executed twice, so it meets two barriers:
//   * a sidecar removes the field from every response that it passes on
//   * a refusal has no Via. A sidecar adds Via to every response that it passes on, and so do the releases
//     that do not know the field
//
// A caller cannot keep a large body for a resend. On a connection's first request it therefore asks for a
// go-ahead (RequestBody::kBeforeGoAhead), which the right sidecar sends at once.
#pragma once

#include <cstdint>
#include <string_view>

#include "base/http/message.h"

namespace outrider::http {

inline constexpr std::string_view kServiceField = "Outrider-Service";
inline constexpr std::string_view kGoAheadField = "Outrider-Go-Ahead";
inline constexpr int kServiceRefusedStatus = 421;
inline constexpr std::string_view kServiceRefused = "refused";

// Says what a request's sender expects of the receiving sidecar.
struct NamedService {
    enum class Match : std::uint8_t { kUnnamed, kOwn, kOther };
    Match match = Match::kUnnamed;
    bool wants_go_ahead = false;
    // The request has kGoAheadField. A member that forwards a large body sends it without a service.
    bool has_go_ahead_field = false;
    // The request is "OPTIONS *" with "Max-Forwards: 0", and only asks which service has this address.
    bool is_probe = false;
};

// Drops both fields from a received request. A sidecar with an empty `own_service` belongs to no service.
NamedService take_named_service(const RequestHead& head, std::string_view own_service);

// Drops the field from a response that is passed on.
void drop_service_field(const ResponseHead& head);

// The head must belong to a request that named a service.
bool is_service_refusal(const ResponseHead& head);
// Says for a refusal why its endpoint is unusable.
std::string_view service_refusal_reason(const ResponseHead& head);

}  // namespace outrider::http
