// What shows only when [tls], its users and the routes' callers are looked at together.
#include <algorithm>

#include "base/cgi_name.h"
#include "config/forwarding.h"
#include "config/syntax.h"
#include "config/validate.h"

namespace outrider::config {
namespace {

std::string key_of(std::string_view table, std::size_t index, std::string_view key) {
    return indexed(table, index) + "." + std::string(key);
}

bool has_host_names(const ClusterSettings& cluster) {
    if (cluster.discover) return cluster.discover->kind == DiscoverKind::kDns;
    return std::none_of(cluster.endpoints.begin(), cluster.endpoints.end(),
                        [](const HostPort& endpoint) { return is_unix_socket(endpoint.host); });
}

// These settings read the head as the client wrote it.
bool believes_caller_field(const RouteSettings& route) {
    const auto names_it = [](const auto& entry) { return equal_to_cgi(entry.name, "Outrider-Caller"); };
    return std::any_of(route.match.headers.begin(), route.match.headers.end(), names_it) ||
           (route.rate_limit && names_it(route.rate_limit->key)) ||
           (route.ranges && names_it(route.ranges->key)) ||
           (route.idempotency &&
            std::any_of(route.idempotency->scope.begin(), route.idempotency->scope.end(), names_it));
}

}  // namespace

void check_tls(const Settings& settings, Diagnostics& diagnostics) {
    const auto error = [&](const std::string& key, std::string_view reason) {
        diagnostics.error(diagnostics.position_of(key), key, reason);
    };
    const auto check_files = [&](const std::string& key, tls::Mode mode) {
        if (mode != tls::Mode::kOff && mode != tls::Mode::kPublic &&
            (!settings.tls || settings.tls->ca.empty()))
            error(key, "needs a [tls] section with certificate, key and ca");
    };
    for (std::size_t i = 0; i < settings.listeners.size(); ++i) {
        check_files(key_of("listener", i, "tls"), settings.listeners[i].tls);
        if (settings.listeners[i].tls == tls::Mode::kPublic && !settings.tls)
            error(key_of("listener", i, "tls"), "needs a [tls] section with certificate and key");
    }
    for (std::size_t i = 0; i < settings.clusters.size(); ++i) {
        const ClusterSettings& cluster = settings.clusters[i];
        if (cluster.tls == tls::Mode::kOff) continue;
        check_files(key_of("cluster", i, "tls"), cluster.tls);
        if (!diagnostics.located(key_of("cluster", i, "server_name")) && !has_host_names(cluster))
            error(key_of("cluster", i, "tls"),
                  "needs server_name, because the cluster's endpoints have no host name");
    }
    if (settings.control) check_files("control.tls", settings.control->tls);
    for (std::size_t i = 0; i < settings.routes.size(); ++i) {
        if (believes_caller_field(settings.routes[i]))
            error(indexed("route", i),
                  "reads the field Outrider-Caller, which any client can send; use callers = [...] or the "
                  "key \"caller\"");
    }
}

void warn_of_tls(const Settings& settings, Diagnostics& diagnostics) {
    for (std::size_t i = 0; i < settings.routes.size(); ++i) {
        if (settings.routes[i].callers.empty()) continue;
        const tls::Mode mode = listener_tls(settings, settings.routes[i]);
        if (mode == tls::Mode::kMutual || mode == tls::Mode::kOptional) continue;
        const std::string key = key_of("route", i, "callers");
        diagnostics.warning(
            diagnostics.position_of(key), key,
            "every request gets 403, because the listener asks for no certificate; set its tls = \"mutual\"");
    }
}

}  // namespace outrider::config
