// Implements the rules of [[listener]], and of the settings for TLS to a server.
#include <string>

#include "base/tls/caller.h"
#include "config/rules/rules.h"

namespace outrider::config {

void apply_rules(TableReader& table, ListenerSettings& settings) {
    if (table.has_valid("max_target_bytes") && settings.max_target_bytes > settings.max_header_bytes) {
        table.warning("max_target_bytes", "is more than max_header_bytes (" +
                                              outrider::to_string(settings.max_header_bytes) +
                                              "), which is reached first");
    }
}

void check_client_tls(TableReader& table, tls::Mode& mode, const std::string& server_name) {
    if (mode == tls::Mode::kOptional) {
        table.error("tls",
                    "\"optional\" is only for listeners, because a client never falls back to plain text");
        mode = tls::Mode::kOff;
    } else if (table.has_valid("server_name") && !table.has_error("tls") && !tls::uses_certificates(mode)) {
        table.warning("server_name", "has no effect without tls = \"mutual\" or \"public\"");
    } else if (mode == tls::Mode::kPublic && server_name.starts_with(tls::kSpiffe)) {
        table.error(
            "server_name",
            "a SPIFFE ID needs tls = \"mutual\", because the system's root certificates cannot verify it");
    }
}

}  // namespace outrider::config
