// Recognizes the requests of other members of a [leadership] group. These checks precede routing, because
// they decide whose address and forwarding fields count.
#pragma once

#include <optional>
#include <string_view>

#include "proxy/request/request.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

// A 421 gives its reason in Outrider-Member.
inline constexpr std::string_view kMemberRefused = "refused";          // the password is wrong
inline constexpr std::string_view kMemberAside = "aside";              // admits no requests
inline constexpr std::string_view kMemberHandsOver = "handing-over";   // as planned
inline constexpr std::string_view kMemberInterrupted = "interrupted";  // aborted a safe request

// True if the request may go to the next leader although a former one has worked on it. A request with an
// idempotency key may not, because its key would be in flight or unknown.
inline bool may_repeat_at_next_leader(const Request& request) {
    return request.is_read_only() && request.retryable() && request.context.key == nullptr &&
           !request.forwards_key;
}

// True when another member of one of the listener's groups sent the request.
bool is_from_member(const ListenerEntry& listener, const http::RequestHead& head);

// Returns the address of a forwarded request's client, as the other member saw it.
std::string_view forwarded_client(const http::RequestHead& head);

// Serves another member's LeaderPoll, which asks for the last position. Adds the response's fields and
// returns its status. Returns no value for any other request of a member.
std::optional<int> serve_member_poll(Request& request);

// Refuses a request whose Outrider-Member matches no group. Its sender is a sidecar of another group, which
// takes this one for its leader. While a group's secret is unknown, the sender is told to wait instead.
Failed refuse_wrong_member(Request& request, Instant now);

}  // namespace outrider::proxy
