// Gives idempotency keys to catch-all routes: those without a path condition.
//
// A framework may serve one handler under many paths, such as /pay, /pay.json and /en/pay. Only the first
// matches the route for /pay. The others reach the catch-all route, which must not ignore their keys.
//
// Invariants:
//   * Inheritance runs after validation and reports no error, so it never keeps a config from loading.
//   * An inherited scope always includes the credentials, because the catch-all route serves handlers for
//     which the other route's scope was not chosen.
#pragma once

#include "config/settings/settings.h"
#include "config/text/diagnostics.h"

namespace outrider::config {

// Returns whether the route matches every path. It may still have other conditions.
bool is_catch_all(const RouteSettings& route);

// Sets `idempotency` and `inherits_idempotency` on each catch-all route that has no `idempotency` setting,
// unless the route is `safe` or has no timeout. The settings come from the first route above it that has the
// same listener, has a cluster in common with it, and reads a client's key from a header.
void inherit_idempotency(Settings& settings, Diagnostics& diagnostics);

}  // namespace outrider::config
