// Makes the routes that --config-file adds inherit the idempotency and leader guard settings that applied to
// their requests on the route `app`. Otherwise, adding a route that only sets a timeout would allow retries
// to be executed twice. For the same reason, an --exactly-once path keeps all settings of the route that
// matched its requests before.
//
// The documents are not validated yet, so each value may have any type.
#pragma once

#include "cli/inject/file_changes.h"
#include "config/text/document.h"

namespace outrider::cli {

// Says whether `route` matches each path that `other` matches. Their other conditions do not count.
bool covers_paths(const config::Value& route, const config::Value& other);

// Completes the routes of `merged`, and removes each `leader_guard = false`. `written` is
// inject's file without the changes.
GuardOptOuts inherit_protections(config::Value& merged, const config::Value& written,
                                 const config::HostPort& application);

// Makes `paths` exactly-once on each route to the application that uses idempotency keys. If such a route
// also matches other paths, an exactly-once copy is inserted before it, which shifts the indexes in
// `opt_outs`. Throws InjectRefusal if the copy would rewrite requests differently.
void protect_exactly_once_paths(config::Value& merged, GuardOptOuts& opt_outs,
                                const std::vector<std::string>& paths, const config::HostPort& application);

}  // namespace outrider::cli
