// Finds a request's route, and decides which spelling of its path the routes and the upstream get.
#pragma once

#include <string_view>

#include "base/arena.h"
#include "base/http/message.h"
#include "base/result.h"
#include "proxy/snapshot/snapshot.h"

namespace outrider::proxy {

// Prepares a listener for the functions below. Call it once, before the forwarding routes are added.
void index_routes(ListenerEntry& listener);

// Replaces the head's path if the listener's PathHandling demands another spelling. The new text lives in
// `arena`. An error is a sentence for the client, whose request must be refused.
Result<void> settle_path(const ListenerEntry& listener, http::RequestHead& head, Arena& arena);

// Returns the first matching route in file order, or null. Call settle_path() first.
const RouteEntry* find_route(const ListenerEntry& listener, const http::RequestHead& head);

// Many applications serve "/refund/" as "/refund", and the reverse. The slash route is the route that names
// the other form of the path and would get that form. Returns null if the slash route has neither `callers`
// nor keys, or if `route`, the result of find_route(), names the request's own form.
const RouteEntry* find_slash_route(const ListenerEntry& listener, const http::RequestHead& head,
                                   const RouteEntry& route);

// `caller` is empty for a client without a name. A null route allows everybody.
bool allows_caller(const RouteEntry* route, std::string_view caller);
// Returns true if the listener would refuse a request that is already open, because of its caller.
bool refuses_caller(const ListenerEntry& listener, http::RequestHead head, std::string_view caller);

}  // namespace outrider::proxy
