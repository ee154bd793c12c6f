// Handles the admin requests that read the sidecar's status, configuration, routes and clusters.
#include <algorithm>
#include <charconv>
#include <cmath>
#include <limits>
#include <numeric>

#include <unistd.h>

#include "base/log.h"
#include "base/metrics/metrics.h"
#include "base/printable.h"
#include "config/load.h"
#include "config/text/document.h"
#include "config/text/syntax.h"
#include "proxy/admin/admin.h"
#include "proxy/admin/operation.h"
#include "proxy/admin/overview.h"
#include "proxy/admin/sections.h"
#include "proxy/pages/html_pages.h"
#include "proxy/reports/admin_reply.h"
#include "proxy/reports/trial_report.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

using namespace std::chrono_literals;

AdminReply Admin::ready(const AdminRequest& request) {
    using Scope = Readiness::Scope;
    const Scope scope = query_flag(request.query, "sidecar") ? Scope::kSidecar : Scope::kAll;
    if (scope == Scope::kAll && !server_.draining()) {
        server_.watch_application();
        server_.check_application();
    }
    const std::string reason = server_.not_ready_reason(scope);
    return reason.empty() ? text_reply(200, "ready" + members_changes_text(server_) + "\n")
                          : text_reply(503, "not ready: " + printable_text(reason) +
                                                members_changes_text(server_) + "\n");
}

AdminReply Admin::live(const AdminRequest&) {
    return text_reply(200, "live\n");
}

AdminReply Admin::metrics(const AdminRequest& request) {
    server_.check_application();
    const Exposition wanted = negotiate(request.accept);
    return {.content_type = std::string(wanted.content_type),
            .metrics_page = metrics_page_.text(server_.metrics(), wanted.format)};
}

namespace {

// Converts parsed TOML to JSON. Dates and times need no special handling, because to_toml() never writes
// them.
Json to_json(const config::Value& value) {
    switch (value.kind) {
        case config::Value::Kind::kString:
        case config::Value::Kind::kTime:
            return value.string;
        case config::Value::Kind::kInteger:
            return value.integer;
        case config::Value::Kind::kNumber:
            return value.number;
        case config::Value::Kind::kBoolean:
            return value.boolean;
        case config::Value::Kind::kArray: {
            Json out = Json::array();
            for (const config::Value& element : value.elements)
                out.push_back(to_json(element));
            return out;
        }
        case config::Value::Kind::kTable: {
            Json out = Json::object();
            for (const config::Member& member : value.members)
                out[member.key] = to_json(member.value);
            return out;
        }
    }
    return {};
}

}  // namespace

AdminReply Admin::config(const AdminRequest& request) {
    std::string toml = config::to_toml(server_.snapshot().settings);
    if (query_parameter(request.query, "format") == "toml")
        return {.content_type = "application/toml", .body = std::move(toml)};
    if (wants_html(request))
        return as_html(request, {.content_type = "application/toml", .body = std::move(toml)});
    config::Diagnostics limits("");
    const config::Value document = config::parse_document(toml, limits);
    if (limits.has_errors())
        return admin_problem(400, "the configuration has too many settings for JSON; add ?format=toml");
    return json_reply(to_json(document));
}

AdminReply Admin::listeners(const AdminRequest&) {
    Json out = Json::array();
    for (const ListenerEntry& entry : server_.snapshot().listeners) {
        Json addresses = Json::array();
        for (const auto& [name, address] : server_.listeners().bound()) {
            if (name == entry.settings->name) addresses.push_back(address.text());
        }
        std::int64_t open = 0;
        for (const Gauge* g : entry.connections)
            open += g->value();
        Json trusted = Json::array();
        for (const config::Network& network : entry.settings->trusted_networks)
            trusted.push_back(config::to_string(network));
        if (trusted.empty()) trusted = entry.settings->trust_forwarded;
        out.push_back({{"name", entry.settings->name},
                       {"address", addresses.size() == 1 ? addresses[0] : addresses},
                       {"connections", open},
                       {"routes", entry.routes.size()},
                       {"trust_forwarded", trusted}});
    }
    return json_reply({{"listeners", out}});
}

namespace {

template <typename Metric>
std::uint64_t total(const std::vector<PolicyMetrics>& workers, Metric* PolicyMetrics::* metric) {
    std::uint64_t sum = 0;
    for (const PolicyMetrics& worker : workers)
        sum += static_cast<std::uint64_t>((worker.*metric)->value());
    return sum;
}

// Counts calls by batch size: {"1": 10, "2": 3, "3-5": 0, …}, up to max_items.
Json sizes_json(const RouteEntry& route) {
    Json out = Json::object();
    std::uint64_t from = 1;
    for (std::size_t i = 0; i <= SizeHistogram::kBounds.size() && from <= route.settings->batch->max_items;
         ++i) {
        std::uint64_t calls = 0;
        for (const BatchMetrics& cell : route.batch)
            calls += cell.size->bucket(i);
        const bool last = i == SizeHistogram::kBounds.size();
        const std::uint64_t to = last ? 0 : SizeHistogram::kBounds[i].limit;
        std::string name = std::to_string(from);
        if (to != from) name += last ? "+" : "-" + std::to_string(to);
        out[name] = calls;
        from = to + 1;
    }
    return out;
}

// Returns the mean of one of the route's histograms in milliseconds, or null before the first call.
Json mean_call_ms(const RouteEntry& route, Histogram* BatchMetrics::* durations) {
    Duration sum{};
    std::uint64_t calls = 0;
    for (const BatchMetrics& cell : route.batch) {
        sum += Duration((cell.*durations)->sum());
        calls += (cell.*durations)->count();
    }
    return calls == 0 ? Json() : Json(1000 * seconds_of(sum) / static_cast<double>(calls));
}

Json batch_json(const RouteEntry& route) {
    std::uint64_t requests = 0;
    std::uint64_t calls = 0;
    std::uint64_t lone_calls = 0;
    std::int64_t waiting = 0;
    std::array<std::uint64_t, std::size(filters::kBatchOutcomes)> outcomes{};
    for (const BatchMetrics& cell : route.batch) {
        lone_calls += cell.size->bucket(0);
        requests += cell.size->sum();
        calls += cell.size->count();
        waiting += cell.waiting->value();
        for (std::size_t i = 0; i < outcomes.size(); ++i)
            outcomes[i] += cell.outcomes[i]->value();
    }
    Json out = {{"calls", calls}, {"requests", requests}, {"waiting", waiting}, {"sizes", sizes_json(route)}};

    // All outcomes but kShared are reasons why a request was sent alone.
    std::uint64_t& shared = outcomes[static_cast<std::size_t>(filters::BatchOutcome::kShared)];
    out["shared"] = shared;
    shared = 0;
    out["alone"] = std::accumulate(outcomes.begin(), outcomes.end(), std::uint64_t{0});
    const auto commonest = std::ranges::max_element(outcomes) - outcomes.begin();
    if (out["alone"] != 0) out["alone_reason"] = filters::kBatchOutcomes[commonest].reason;
    if (!route.settings->batch->path.empty()) out["path"] = route.settings->batch->path;
    if (calls != 0) out["mean_size"] = static_cast<double>(requests) / static_cast<double>(calls);
    if (calls > lone_calls && requests > lone_calls)
        out["shared_call_size"] =
            static_cast<double>(requests - lone_calls) / static_cast<double>(calls - lone_calls);
    out["lone_call_ms"] = mean_call_ms(route, &BatchMetrics::lone_duration);
    out["shared_call_ms"] = mean_call_ms(route, &BatchMetrics::shared_duration);
    return out;
}

Json keys_json(const RouteEntry& route) {
    using enum filters::KeyOutcome;
    const RouteIdempotency& keys = *route.idempotency;
    std::uint64_t executed = 0;
    for (const Counter* worker : keys.executed)
        executed += worker->value();
    Json out = {{"store", route.settings->idempotency->store},
                {"namespace", route.settings->idempotency->key_namespace},
                {"executed", executed},
                {"replayed", keys.total(kReplayed) + keys.total(kWaited)},
                {"reused", keys.total(kMismatch)},
                {"other_credentials", keys.total(kOtherCredentials)},
                {"compared_fields", keys.other_credentials.recent_detail(uv::read_wall_clock()).value_or("")},
                {"changed_fields", keys.changed_fields.recent_detail(uv::read_wall_clock()).value_or("")}};
    if (keys.trial) out["trial"] = trial_json(*keys.trial);
    if (keys.lookup) out["lookup"] = lookup_json(*keys.lookup, uv::read_wall_clock());
    if (const std::optional<std::string> header = keys.echoed_key.recent_detail(uv::read_wall_clock()))
        out["echo"] = fmt::format("On route {}, {} {}. {}", route.settings->name, kEchoedKey.event, *header,
                                  kEchoedKey.advice);
    return out;
}

void add_policies(Json& entry, const RouteEntry& route) {
    const config::RouteSettings& s = *route.settings;
    const auto& workers = route.policy_metrics;
    if (s.retry) {
        entry["retry"] = {{"attempts", s.retry->attempts},
                          {"retries", total(workers, &PolicyMetrics::retries)},
                          {"budget_exhausted", total(workers, &PolicyMetrics::budget_exhausted)}};
    }
    if (route.rate_limiter) {
        const auto count = route.rate_limiter->count();
        entry["rate_limit"] = {{"rate", s.rate_limit->rate},
                               {"burst", s.rate_limit->burst},
                               {"limited", total(workers, &PolicyMetrics::rate_limited)},
                               {"keys", count.keys},
                               {"overflowed", count.overflowed}};
    }
    if (route.idempotency) entry["keys"] = keys_json(route);
    if (s.batch) entry["batch"] = batch_json(route);
    if (s.fault) {
        entry["fault"] = {{"percent", s.fault->percent},
                          {"delays", total(workers, &PolicyMetrics::fault_delays)},
                          {"aborts", total(workers, &PolicyMetrics::fault_aborts)}};
    }
}

Json ranges_json(const RouteEntry& route) {
    const config::RangesSettings& ranges = *route.settings->ranges;
    Json from = Json::array();
    for (std::size_t i = 0; i < ranges.starts.size(); ++i) {
        std::uint64_t requests = 0;
        for (const Counter* cell : route.range_requests[i])
            requests += cell->value();
        from.push_back({{"from", ranges.starts[i]},
                        {"cluster", route.settings->clusters[ranges.clusters[i]].name},
                        {"requests", requests}});
    }
    return {{"key", config::to_string(ranges.key)}, {"from", from}};
}

}  // namespace

Json routes_json(const Snapshot& snapshot) {
    Json out = Json::array();
    for (const ListenerEntry& listener : snapshot.listeners) {
        for (const RouteEntry& route : listener.routes) {
            const auto& s = *route.settings;
            Json match = Json::object();
            if (!s.match.host.empty()) match["host"] = s.match.host;
            if (!s.match.path.empty()) match["path"] = s.match.path;
            if (!s.match.path_prefix.empty()) match["path_prefix"] = s.match.path_prefix;
            if (!s.match.methods.empty()) match["methods"] = s.match.methods;
            Json names = Json::array();
            for (const auto& h : s.match.headers)
                names.push_back(h.name);
            if (!names.empty()) match["headers"] = names;

            Json entry = {{"name", s.name}, {"listener", s.listener}, {"match", match}};
            if (s.respond) entry["respond"] = s.respond->status;
            if (s.redirect) entry["redirect"] = s.redirect->status;
            Json to = Json::array();
            for (const auto& c : s.clusters)
                to.push_back({{"cluster", c.name}, {"weight", c.weight}});
            if (s.ranges) {
                entry["ranges"] = ranges_json(route);
            } else if (!to.empty()) {
                entry["clusters"] = to;
            }
            entry["timeout"] = to_string(s.timeout_or_default());
            add_policies(entry, route);
            entry["requests"] = route.outcomes->read().requests();
            out.push_back(std::move(entry));
        }
    }
    return out;
}

Json server_json(Server& server) {
    const config::Settings& s = server.snapshot().settings;
    const Duration uptime = server.loop().now() - server.started_at();
    Json ports = Json::array();
    for (const config::ListenerSettings& listener : s.listeners) {
        if (is_inbound(listener)) ports.push_back(listener.listen.port);
    }
    Json addresses = Json::array();
    for (const auto& [name, address] : server.listeners().bound())
        addresses.push_back(address.text());
    return {{"version", OUTRIDER_VERSION},
            {"pid", ::getpid()},
            {"node",
             {{"name", s.node.name},
              {"service", s.node.service},
              {"address", s.node.address},
              {"zone", s.node.zone}}},
            {"uptime_seconds", uptime / 1s},
            {"ready", server.not_ready_reason().empty()},
            {"not_ready_reason", server.not_ready_reason()},
            {"draining", server.draining()},
            {"listens_on", addresses},
            {"ports", ports},
            {"workers", server.workers().size()},
            {"connections", server.workers().connections()},
            {"connections_by_worker", server.workers().connections_by_worker()},
            {"in_flight", server.workers().in_flight()},
            {"config",
             {{"file", server.configuration().path()},
              {"checksum", server.configuration().file_checksum()},
              {"generation", server.snapshot().generation},
              {"rejected", server.configuration().rejected_configurations()}}},
            {"log_level", log_level()}};
}

namespace {

std::vector<EndpointStatus> statuses_of(const Server& server, const std::string& cluster) {
    for (const ClusterEntry& entry : server.snapshot().clusters) {
        if (entry.settings->name != cluster) continue;
        std::vector<EndpointStatus> statuses = entry.health->statuses();
        if (entry.settings->health || !server.health().ports_closed(cluster)) return statuses;

        // Without a health check, a dead endpoint is never marked unhealthy. All of this cluster's ports
        // refuse connections, so show its endpoints as down.
        for (EndpointStatus& status : statuses) {
            if (!status.usable) continue;
            status.usable = false;
            status.state = "down";
            status.reason = "connection refused";
            status.since = {};
        }
        return statuses;
    }
    return {};
}

void add_status(Json& endpoint, const EndpointStatus& status) {
    endpoint["state"] = status.state;
    if (!status.reason.empty()) endpoint["reason"] = status.reason;
    if (status.since.unix_micros != 0) endpoint["since"] = rfc3339(status.since);
    if (status.ejections != 0) endpoint["ejections"] = status.ejections;
    if (status.weight != filters::kFullWeight)
        endpoint["weight"] = static_cast<double>(status.weight) / filters::kFullWeight;
}

}  // namespace

Json clusters_json(const Server& server, const std::vector<ClusterReport>& reports) {
    Json out = Json::array();
    for (const ClusterReport& report : reports) {
        Json endpoints = Json::array();
        const std::vector<EndpointStatus> statuses = statuses_of(server, report.name);
        for (const EndpointReport& e : report.endpoints) {
            endpoints.push_back({{"endpoint", e.id},
                                 {"in_flight", e.in_flight},
                                 {"connections", e.connections},
                                 {"idle", e.idle},
                                 {"requests", e.requests},
                                 {"failures", e.failures},
                                 {"latency_ewma_ms", std::round(e.latency_ewma_us) / 1000.0}});
            if (report.pipelined) {
                endpoints.back()["pipelined_connections"] = e.pipelines;
                endpoints.back()["pipeline_depth"] = e.pipeline_depth;
                endpoints.back()["stalls"] = e.stalls;
                endpoints.back()["pipelined"] = e.pipelined;
                endpoints.back()["kept_apart"] = e.kept_apart;
                const double mean = e.pipelined == 0 ? 0 : e.waited_ms / static_cast<double>(e.pipelined);
                endpoints.back()["wait_behind_others_ms"] = std::round(mean * 1000) / 1000;
                if (!e.fallback.empty()) endpoints.back()["pooled_because"] = e.fallback;
            }
            for (const EndpointStatus& status : statuses) {
                if (status.id == e.id) add_status(endpoints.back(), status);
            }
        }

        Json cluster = {{"name", report.name}, {"endpoints", endpoints}};
        const auto usable =
            static_cast<std::size_t>(std::ranges::count_if(statuses, &EndpointStatus::usable));
        cluster["usable"] = report.panic ? statuses.size() : usable;
        cluster["pending"] = report.pending;
        cluster["panic"] = report.panic;
        if (const std::string failure = server.discovery().failure(report.name); !failure.empty())
            cluster["discovery_failure"] = failure;
        out.push_back(std::move(cluster));
    }
    return out;
}

void Admin::overview(const AdminRequest& request, const Done& done) {
    const bool page = request.path == "/" && wants_html(request);
    // The HTML page fetches the last hour's chart data separately, so set `after` beyond all data points.
    std::int64_t after = page ? std::numeric_limits<std::int64_t>::max() : 0;
    const std::string text = query_parameter(request.query, "after");
    std::from_chars(text.data(), text.data() + text.size(), after);
    const bool brief = query_flag(request.query, "brief");
    overview_->collect({.after = after, .of_routes = !brief}, [page, done](const Json& overview) {
        if (page) {
            done(overview_page(overview));
        } else {
            done({.body =
                      overview.dump(-1, ' ', /*ensure_ascii=*/false, Json::error_handler_t::replace) + "\n"});
        }
    });
}

void Admin::clusters(const AdminRequest&, const Done& done) {
    server_.check_application();
    server_.workers().collect_reports([this, done](const WorkerReport& report) {
        done(json_reply({{"clusters", clusters_json(server_, report.clusters)}}));
    });
}

AdminReply Admin::route_list(const AdminRequest&) {
    return json_reply({{"routes", routes_json(server_.snapshot())}});
}

AdminReply Admin::certificates(const AdminRequest&) {
    return json_reply(Json::parse(server_.certificates().json(), nullptr, /*allow_exceptions=*/false));
}

AdminReply Admin::server_info(const AdminRequest&) {
    server_.check_application();
    return json_reply(server_json(server_));
}

}  // namespace outrider::proxy
