// Recognizes requests from other members of a [leadership] group. A member is a sidecar, and sends the
// group's password in Outrider-Member. These checks run before routing, because they determine which client
// address and forwarding headers are trusted.
#pragma once

#include <optional>
#include <string_view>

#include "proxy/request/request.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

// A sidecar that refuses a member's request responds with 421, and gives one of these
// reasons in Outrider-Member. Never change them, because members of other releases compare them.

// The sender's password is wrong.
inline constexpr std::string_view kMemberRefused = "refused";

// The receiver does not serve as the leader now, or does not know the group's secret yet.
inline constexpr std::string_view kMemberIneligible = "aside";

// The receiver is in a planned handover of its leadership.
inline constexpr std::string_view kMemberHandsOver = "handing-over";

// The receiver has aborted a safe request, which may go to the next leader.
inline constexpr std::string_view kMemberInterrupted = "interrupted";

// Returns true if the request may go to the next leader although a former leader has worked on it. A request
// with an idempotency key may not, because its key would be in flight or unknown.
inline bool may_repeat_at_next_leader(const Request& request) {
    return request.is_read_only() && request.retryable() && request.context.key == nullptr &&
           !request.forwards_key;
}

// Returns true if `head` carries the password of one of the listener's groups.
bool is_from_member(const ListenerEntry& listener, const http::RequestHead& head);

// Returns the last address in X-Forwarded-For, which is the client that the forwarding member saw. The result
// points into `head`, and is empty without that header.
std::string_view forwarded_client(const http::RequestHead& head);

// Serves another member's poll of /leader/GROUP, which asks for the leader's latest position. A position says
// how far the service has come in its sequence of writes (leadership::Position).
//
// Adds the response headers to the request's context, and returns 200 if this sidecar leads, or else 503.
// Returns no value if the request is not such a poll.
std::optional<int> serve_member_poll(Request& request);

// Returns the failure for a request whose Outrider-Member matches no group, and adds the reason to the
// response headers. While this sidecar does not know a group's secret yet, the reason tells the sender to try
// again.
Failed refuse_wrong_member(Request& request, Instant now);

}  // namespace outrider::proxy
