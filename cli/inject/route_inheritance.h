// Gives the new routes of --config-file the keys and the guard that their requests had on the route `app`.
// Otherwise a route that only sets a timeout would let retries book again. For the same reason, a path of
// --fence keeps all settings of the route that its requests took before.
//
// The documents are not validated yet, so each value may have any kind.
#pragma once

#include "cli/inject/file_changes.h"
#include "config/text/document.h"

namespace outrider::cli {

// Says whether `route` matches each path that `other` matches. Their other conditions do not count.
bool covers_paths(const config::Value& route, const config::Value& other);

// Completes the routes of `merged`, and removes each `false` with which a route opts out. `written` is
// inject's file without the changes.
OptOuts inherit_protections(config::Value& merged, const config::Value& written,
                            const config::HostPort& application);

// Fences `paths` on each route with keys to the application. If such a route has further paths, a fenced copy
// is put before it, and the indexes of `opt_outs` move. Throws InjectRefusal if a copy would send other
// requests.
void fence_paths(config::Value& merged, OptOuts& opt_outs, const std::vector<std::string>& paths,
                 const config::HostPort& application);

}  // namespace outrider::cli
