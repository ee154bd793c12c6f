// Finds a request's route, and decides which spelling of its path the routes and the upstream get.
//
// A request's own route is the first that matches. But many applications serve "/Refund" and "/refund/" as
// "/refund", and no such spelling may evade a guard: `callers`, keys for the request's method,
// `leader_guard`, `rate_limit`, or a `respond` from 400. So an earlier route with a guard takes a request
// that it matches but for letter case or a last slash (docs/explanations/http.md#other-spellings).
//
// Invariants:
//   * A request has one route, and that route has each kind of guard that the request's own route has. So the
//   rule is also safe before an application that tells the spellings apart.
//   * A request without a route of its own gets none.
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

struct RouteChoice {
    const RouteEntry* route = nullptr;  // null: refuse the request
    // The route matches only if letter case or a last slash is ignored.
    bool other_spelling = false;
    // There is no route, because the route of another spelling lacks a guard that the request needs.
    bool loses_guard = false;
};

// Call settle_path() first.
RouteChoice find_route(const ListenerEntry& listener, const http::RequestHead& head);

// `caller` is empty for a client without a name.
bool allows_caller(const RouteEntry& route, std::string_view caller);
// Returns true if the listener would refuse a request that is already open, because of its caller.
bool refuses_caller(const ListenerEntry& listener, http::RequestHead head, std::string_view caller);

}  // namespace outrider::proxy
