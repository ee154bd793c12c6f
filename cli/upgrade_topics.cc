#include "cli/upgrade_topics.h"

#include <algorithm>

namespace outrider::cli {

std::vector<UpgradeTopic> upgrade_topics(const config::Settings& settings) {
    using config::RouteSettings;
    using config::StoreSettings;
    std::vector<UpgradeTopic> topics;
    const auto add = [&](const char* title, const char* table, const auto& entries, const auto& shows) {
        const auto first = std::ranges::find_if(entries, shows);
        if (first != entries.end()) topics.push_back({title, table + (" " + first->name)});
    };
    const auto has_guard = [](const RouteSettings& route) {
        return !route.callers.empty() || !route.leader_guard.empty() || route.rate_limit ||
               route.idempotency || (route.respond && route.respond->status >= 400);
    };

    add("PostgreSQL", "store", settings.stores,
        [](const StoreSettings& store) { return store.kind == config::StoreKind::kPostgres; });
    add("Redis", "store", settings.stores,
        [](const StoreSettings& store) { return store.kind == config::StoreKind::kRedis; });
    add("password_file", "store", settings.stores,
        [](const StoreSettings& store) { return !store.password_file.empty(); });
    add("idempotency keys", "route", settings.routes,
        [](const RouteSettings& route) { return route.idempotency.has_value(); });
    add("routes that inherit keys", "route", settings.routes,
        [](const RouteSettings& route) { return route.inherits_idempotency; });
    add("content-based deduplication", "route", settings.routes,
        [](const RouteSettings& route) { return route.idempotency && route.idempotency->content(); });
    add("previous_store", "route", settings.routes, [](const RouteSettings& route) {
        return route.idempotency && !route.idempotency->previous_store.empty();
    });
    add("guards", "route", settings.routes, has_guard);
    if (settings.control) topics.push_back({"a control plane", "control"});
    if (settings.control || settings.gossip)
        topics.push_back({"the registry or gossip", settings.gossip ? "gossip" : "control"});
    add("leader election", "leadership", settings.leadership, [](const auto&) { return true; });
    if (settings.tls) topics.push_back({"certificates", "tls"});
    if (settings.trace) topics.push_back({"tracing", "trace"});
    return topics;
}

}  // namespace outrider::cli
