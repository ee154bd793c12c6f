// Checks the routes that have a previous_store (docs/move-key-store.md).
#pragma once

#include <string>

#include "config/settings/settings.h"
#include "config/text/diagnostics.h"

namespace outrider::config {

// Says where a store keeps its keys, without a password. Stores of one kind with the same
// location have the same keys, except for kind memory, whose location is empty. A path stays as it is
// written.
std::string location_of(const StoreSettings& store);

// Reports the errors. Without any, each store takes part in at most one move, in one direction.
void check_store_moves(const Settings& settings, Diagnostics& diagnostics);

// Warns about the settings with which a move can miss keys.
void warn_about_store_moves(const Settings& settings, Diagnostics& diagnostics);

}  // namespace outrider::config
