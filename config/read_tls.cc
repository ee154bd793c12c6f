// [tls], and the keys about TLS and callers that several tables share.
#include "base/tls/caller.h"
#include "config/sections.h"
#include "config/syntax.h"

namespace outrider::config {
namespace {

Result<std::string> pem_path(std::string_view text) {
    return parse_file_path((text.find('/') == std::string_view::npos ? "./" : "") + std::string(text));
}

}  // namespace

void read_tls(TableReader& root, std::optional<tls::Files>& out) {
    auto table = root.table("tls");
    if (!table) return;
    out.emplace();
    if (table->require_key("certificate", "certificate = \"/run/identity/tls.crt\""))
        table->parsed("certificate", out->certificate, pem_path);
    if (table->require_key("key", "key = \"/run/identity/tls.key\""))
        table->parsed("key", out->key, pem_path);
    table->parsed("ca", out->ca, pem_path);
    table->finish();
}

void read_client_tls(TableReader& table, tls::Mode& mode, std::string& server_name) {
    const bool known = table.choice<tls::Mode>("tls", kTlsModes, mode) || !table.has("tls");
    const bool named = table.parsed("server_name", server_name, tls::parse_server_name);
    if (mode == tls::Mode::kOptional) {
        table.error("tls",
                    "\"optional\" is only for listeners, because a client never falls back to plain text");
        mode = tls::Mode::kOff;
    } else if (named && known && mode == tls::Mode::kOff) {
        table.warning("server_name", "has no effect without tls = \"mutual\" or \"public\"");
    } else if (mode == tls::Mode::kPublic && server_name.starts_with(tls::kSpiffe)) {
        table.error("server_name",
                    "a SPIFFE id needs tls = \"mutual\": the system's roots do not vouch for one");
    }
}

void read_callers(TableReader& table, std::string_view key, std::vector<std::string>& out) {
    constexpr std::size_t kCallersMax = 256;
    table.list(key, out, tls::parse_caller_pattern, {1, kCallersMax});
}

}  // namespace outrider::config
