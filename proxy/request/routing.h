// Finds a request's route, and decides which spelling of its path the routes and the upstream get.
#pragma once

#include "base/arena.h"
#include "base/http/message.h"
#include "base/result.h"
#include "proxy/snapshot.h"

namespace outrider::proxy {

// Replaces the head's path if the listener's PathHandling demands another spelling. The new text lives in
// `arena`. An error is a sentence for the client, whose request must be refused.
Result<void> settle_path(const ListenerEntry& listener, http::RequestHead& head, Arena& arena);

// Returns the first matching route in file order, or null. Call settle_path() first.
const RouteEntry* find_route(const ListenerEntry& listener, const http::RequestHead& head);

}  // namespace outrider::proxy
