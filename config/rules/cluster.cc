// Implements the rules of [[cluster]] and its tables.
#include <algorithm>
#include <set>
#include <string>
#include <vector>

#include "config/rules/rules.h"

namespace outrider::config {
namespace {

void check_endpoints(TableReader& table, const ClusterSettings& settings) {
    const bool listed = table.has("endpoints");
    const bool discovered = table.has("discover");
    if (listed && discovered) {
        table.error("discover", "endpoints and discover are mutually exclusive; remove one");
    }
    if (!listed && !discovered) {
        table.error_here(
            "a cluster needs endpoints = [\"host:port\"] or discover = "
            "\"dns:name:port\"");
    }

    std::set<std::string> seen;
    for (const HostPort& endpoint : settings.endpoints) {
        const std::string text = config::to_string(endpoint);
        if (!seen.insert(text).second) {
            table.warning("endpoints", text + " is listed twice and gets twice the requests");
        }
    }
}

void check_balance(TableReader& table, const ClusterSettings& settings) {
    if (table.has_error("balance")) return;
    const bool keyed = table.has("hash_key");
    const bool hashes = settings.balance == BalancerKind::kMaglev;
    if (hashes && !keyed) {
        table.error("balance",
                    "a hashing balancer needs hash_key = \"header:NAME\" (or query:NAME, "
                    "cookie:NAME, path, source)");
    }
    if (keyed && !hashes) {
        table.warning("hash_key", "has no effect: only maglev uses it");
    }
}

// Returns a timeout that gives a slow endpoint as much time as possible, but still detects a frozen endpoint
// quickly. The timeout can be longer than the interval, because checks may overlap. When a check times out,
// the checks that began after it fail too (proxy/health/health_checker.h).
//
// For example, with an interval of 1 s and unhealthy_after = 3, checks begin at 0, 1 and 2 s. The timeout is
// 2.5 s, so if the endpoint is frozen, all three checks fail at 2.5 s.
Duration default_check_timeout(const HealthSettings& settings) {
    return std::min<Duration>(500ms + (settings.unhealthy_after - 1) * settings.interval, 5s);
}

void apply_health_rules(TableReader& table, HealthSettings& settings,
                        const std::vector<HostPort>& endpoints) {
    read_header_lines(table, "headers", /*allow_arrays=*/false, settings.headers);

    for (const char* key : {"path", "host", "headers", "expect_status", "expect_body"}) {
        if (settings.kind == HealthKind::kTcp && table.has(key)) {
            table.error(key, "has no effect with kind = \"tcp\", which only opens a connection");
        }
    }
    if (settings.kind == HealthKind::kGrpc && table.has("path"))
        table.error("path", "has no effect with kind = \"grpc\"; use service instead");
    for (const char* key : {"expect_status", "expect_body"}) {
        if (settings.kind == HealthKind::kGrpc && table.has(key))
            table.error(key, "has no effect with kind = \"grpc\", which expects SERVING");
    }

    if (settings.port != 0 && std::ranges::any_of(endpoints, is_unix_socket, &HostPort::host))
        table.error("port", "cannot be used with a Unix socket as an endpoint");
    if (settings.kind != HealthKind::kGrpc && table.has("service"))
        table.error("service", "has no effect without kind = \"grpc\"");
    if (!table.has("timeout")) settings.timeout = default_check_timeout(settings);
}

void apply_limit_rules(TableReader& table, LimitSettings& settings) {
    if (settings.max_pending != 0) return;
    if (!table.has("hold")) {
        settings.hold = 0s;
    } else if (settings.hold > 0s) {
        table.error("hold", "requires max_pending above 0; otherwise the queue is unbounded");
    }
}

void check_panic(TableReader& cluster, const ClusterSettings& settings) {
    if (settings.panic_percent > 0 && !cluster.has("health") && !cluster.has("outlier")) {
        cluster.warning("panic_percent",
                        "has no effect: without health and outlier every endpoint is always used");
    } else if (settings.panic_percent > 0 && settings.limits.hold != LimitSettings{}.hold &&
               settings.limits.hold > 0s) {
        cluster.warning("panic_percent",
                        "disables limits.hold: when no endpoint is usable, requests go to all endpoints "
                        "instead of waiting");
    }
}

}  // namespace

void apply_rules(TableReader& table, ClusterSettings& settings) {
    check_endpoints(table, settings);
    check_balance(table, settings);
    check_client_tls(table, settings.tls, settings.server_name);
    if (table.has_valid("ca") && !table.has_error("tls") && settings.tls == tls::Mode::kOff)
        table.error("ca", "needs tls = \"public\" or \"mutual\"; otherwise requests are sent in plain text");
    if (TableReader* health = table.child("health"))
        apply_health_rules(*health, *settings.health, settings.endpoints);
    if (TableReader* limits = table.child("limits")) apply_limit_rules(*limits, settings.limits);
    check_panic(table, settings);
    if (settings.protocol == Protocol::kHttp2 && settings.pipelining) {
        table.error("protocol", "HTTP/2 already multiplexes requests; turn pipelining off");
    }
}

}  // namespace outrider::config
