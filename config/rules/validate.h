// Runs the checks that span sections: references, duplicates and conflicting addresses. A file without errors
// also gets warnings about shadowed routes, unused clusters, listeners and stores, and limits that are lower
// than the number of workers.
#pragma once

#include "config/settings/settings.h"
#include "config/text/diagnostics.h"

namespace outrider::config {

// Runs all checks of this header, and adds their findings to `diagnostics`. That must be the collector with
// which `settings` was read, because it knows the positions of the keys. A name or address that was already
// reported as invalid is empty in `settings`, and is not reported again.
void validate(const Settings& settings, Diagnostics& diagnostics);

// Returns whether two routes appear to lead to one service, so that they may share idempotency keys. Such
// routes have the same listener, clusters and match.headers. Weights and order do not count.
bool same_service(const RouteSettings& a, const RouteSettings& b);

// Sets node.service as the namespace of each route that has none and keeps its keys in Redis or PostgreSQL.
void default_namespaces(Settings& settings);

// Returns whether a cluster discovers its endpoints in the control plane's registry.
bool uses_registry(const Settings& settings);

// Returns the listener that the registry and gossip announce: the first TCP listener that is not on loopback.
// If there is none and node.address is loopback, returns the first TCP listener. Otherwise returns null. The
// result points into `settings`.
const ListenerSettings* advertised_listener(const Settings& settings);

// The remaining functions are the parts of validate(). It calls the warn_about functions only for a file
// without errors.

// Reports the routes that cannot do their job. Such a route is a hazard (Diagnostics::hazard) if requests
// then bypass its guard or reach the wrong handler, and otherwise gets a warning. Like the warn_about
// functions, this runs only for a file without errors.
void check_route_effects(const Settings& settings, Diagnostics& diagnostics);

// These check [store.NAME] and [route.idempotency].
void check_stores(const Settings& settings, Diagnostics& diagnostics);
void warn_about_stores(const Settings& settings, Diagnostics& diagnostics);

// Checks [gossip], and the clusters that need gossip or the registry.
void check_members(const Settings& settings, Diagnostics& diagnostics);

// These check [leadership.NAME] and the routes that it guards.
void check_leadership(const Settings& settings, Diagnostics& diagnostics);
void warn_about_leadership(const Settings& settings, Diagnostics& diagnostics);

// These check [tls], the tables that need it, and the settings that rely on a caller's certificate.
void check_tls(const Settings& settings, Diagnostics& diagnostics);
void warn_about_tls(const Settings& settings, Diagnostics& diagnostics);

}  // namespace outrider::config
