// Declares the rules across the keys of one table. validate.h has the rules across sections (references,
// duplicates, shadowed routes).
//
// A rule runs after FieldReader has read the table. It reports contradictions, fills in defaults that depend
// on other keys, and reads the tables whose keys the user chooses. Rules compare only values that are valid
// or absent, because an invalid value already has its error.
#pragma once

#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "config/settings/settings.h"
#include "config/text/reader.h"

namespace outrider::config {

void apply_rules(TableReader& table, ListenerSettings& s);
void apply_rules(TableReader& table, RouteSettings& s);
void apply_rules(TableReader& table, ClusterSettings& s);
void apply_rules(TableReader& table, StoreSettings& s);
void apply_rules(TableReader& table, LeadershipSettings& s);
void apply_rules(TableReader& table, QuorumSettings& s);

// Checks the keys tls and server_name of a table that describes a server.
void check_client_tls(TableReader& table, tls::Mode& mode, const std::string& server_name);

// Reads the table of header = value under `key`. With `several`, a value may be an array, which gives one
// header line for each element.
void read_header_lines(TableReader& rules, std::string_view key, bool several,
                       std::vector<std::pair<std::string, std::string>>& out);

// These three are parts of the rules of a route.
void apply_policy_rules(TableReader& route, RouteSettings& s);
void apply_idempotency_rules(TableReader& table, IdempotencySettings& s);
void apply_fence_rules(TableReader& table, RouteSettings& s);

}  // namespace outrider::config
