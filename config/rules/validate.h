// Runs the checks that span sections: references, duplicates and conflicting addresses. A file without errors
// also gets warnings about shadowed routes, unused clusters, listeners and stores, and limits below the
// number of workers.
#pragma once

#include "config/settings/settings.h"
#include "config/text/diagnostics.h"

namespace outrider::config {

// `diagnostics` knows the positions of the keys that `settings` was read from. Fields that were already
// reported as invalid are empty in `settings`, and are not reported again.
void validate(const Settings& settings, Diagnostics& diagnostics);

// True if the routes have the same listener, clusters and header match. Weights and order do not count.
bool same_service(const RouteSettings& a, const RouteSettings& b);
// Gives node.service to each route whose keys are in a shared store and have no namespace.
void default_namespaces(Settings& settings);

// These check [store.NAME] and [route.idempotency].
void check_stores(const Settings& settings, Diagnostics& diagnostics);
void warn_about_stores(const Settings& settings, Diagnostics& diagnostics);

// Checks [gossip], and the clusters that need gossip or the registry.
void check_members(const Settings& settings, Diagnostics& diagnostics);
bool uses_registry(const Settings& settings);
// Returns the listener that the registry and gossip announce: the first that is not on loopback. A node whose
// address is on loopback takes its first TCP listener otherwise. Null if no listener fits.
const ListenerSettings* advertised_listener(const Settings& settings);

// These check [leadership.NAME] and the routes that it guards.
void check_leadership(const Settings& settings, Diagnostics& diagnostics);
void warn_about_leadership(const Settings& settings, Diagnostics& diagnostics);

// These check TLS and callers.
void check_tls(const Settings& settings, Diagnostics& diagnostics);
void warn_about_tls(const Settings& settings, Diagnostics& diagnostics);

}  // namespace outrider::config
