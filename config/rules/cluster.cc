// Implements the rules of [[cluster]] and its tables.
#include <algorithm>
#include <set>
#include <string>
#include <vector>

#include "config/rules/rules.h"

namespace outrider::config {
namespace {

void check_endpoints(TableReader& table, const ClusterSettings& s) {
    const bool listed = table.has("endpoints");
    const bool discovered = table.has("discover");
    if (listed && discovered) {
        table.error("discover", "endpoints and discover exclude each other; keep one");
    }
    if (!listed && !discovered) {
        table.error_here(
            "a cluster needs endpoints = [\"host:port\"] or discover = "
            "\"dns:name:port\"");
    }
    std::set<std::string> seen;
    for (const HostPort& endpoint : s.endpoints) {
        const std::string text = config::to_string(endpoint);
        if (!seen.insert(text).second) {
            table.warning("endpoints", text + " is listed twice and gets twice the requests");
        }
    }
}

void check_balance(TableReader& table, const ClusterSettings& s) {
    if (table.invalid("balance")) return;
    const bool keyed = table.has("hash_key");
    const bool hashes = s.balance == BalancerKind::kMaglev;
    if (hashes && !keyed) {
        table.error("balance",
                    "a hashing balancer needs hash_key = \"header:NAME\" (or query:NAME, "
                    "cookie:NAME, path, source)");
    }
    if (keyed && !hashes) {
        table.warning("hash_key", "has no effect: only maglev uses it");
    }
}

void apply_health_rules(TableReader& table, HealthSettings& s, const std::vector<HostPort>& endpoints) {
    read_header_lines(table, "headers", false, s.headers);
    for (const char* key : {"path", "host", "headers", "expect_status", "expect_body"}) {
        if (s.kind == HealthKind::kTcp && table.has(key)) {
            table.error(key, "has no effect with kind = \"tcp\", which only opens a connection");
        }
    }
    if (s.kind == HealthKind::kGrpc && table.has("path"))
        table.error("path", "has no effect with kind = \"grpc\"; use service instead");
    for (const char* key : {"expect_status", "expect_body"}) {
        if (s.kind == HealthKind::kGrpc && table.has(key))
            table.error(key, "has no effect with kind = \"grpc\", which expects SERVING");
    }
    if (s.port != 0 && std::ranges::any_of(endpoints, is_unix_socket, &HostPort::host))
        table.error("port", "cannot be used with a Unix socket as an endpoint");
    if (s.kind != HealthKind::kGrpc && table.has("service"))
        table.error("service", "has no effect without kind = \"grpc\"");
    if (!table.invalid("interval") && !table.invalid("timeout") && s.timeout > s.interval) {
        table.error_above("timeout", outrider::to_string(s.timeout), "interval",
                          outrider::to_string(s.interval));
    }
}

void apply_limit_rules(TableReader& table, LimitSettings& s) {
    if (s.max_pending != 0) return;
    if (!table.has("hold")) {
        s.hold = 0s;
    } else if (s.hold > 0s) {
        table.error("hold", "requires max_pending above 0; otherwise the queue is unbounded");
    }
}

// With an explicit mode the numbers get no warning, so that one word switches a file between the modes.
void check_channel(TableReader& table, const ChannelSettings& s) {
    if (table.has("mode")) return;
    constexpr const char* kWithoutEffect = "has no effect without mode = \"pipelined\"";
    const ChannelSettings defaults;
    if (s.connections != defaults.connections) table.warning("connections", kWithoutEffect);
    if (s.depth != defaults.depth) table.warning("depth", kWithoutEffect);
    if (s.stall_timeout != defaults.stall_timeout) table.warning("stall_timeout", kWithoutEffect);
}

void check_panic(TableReader& cluster, const ClusterSettings& s) {
    if (s.panic_percent > 0 && !cluster.has("health") && !cluster.has("outlier")) {
        cluster.warning("panic_percent",
                        "has no effect: without health and outlier every endpoint is always used");
    } else if (s.panic_percent > 0 && s.limits.hold != LimitSettings{}.hold && s.limits.hold > 0s) {
        cluster.warning("panic_percent",
                        "cancels limits.hold: when no endpoint is usable, requests go to all endpoints "
                        "instead of waiting");
    }
}

}  // namespace

void apply_rules(TableReader& table, ClusterSettings& s) {
    check_endpoints(table, s);
    check_balance(table, s);
    check_client_tls(table, s.tls, s.server_name);
    if (table.valid("ca") && !table.invalid("tls") && s.tls == tls::Mode::kOff)
        table.error("ca", "needs tls = \"public\" or \"mutual\"; otherwise requests travel in plain text");
    if (TableReader* health = table.child("health")) apply_health_rules(*health, *s.health, s.endpoints);
    if (TableReader* limits = table.child("limits")) apply_limit_rules(*limits, s.limits);
    if (TableReader* channel = table.child("channel")) check_channel(*channel, s.channel);
    check_panic(table, s);
    if (s.protocol == Protocol::kHttp2 && s.channel.mode == ChannelMode::kPipelined) {
        table.error("protocol",
                    "HTTP/2 shares its connections by itself; remove channel.mode = \"pipelined\"");
    }
}

}  // namespace outrider::config
