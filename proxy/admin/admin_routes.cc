// Declares each admin path with its parameters, and passes a request to its handler.
#include <algorithm>
#include <optional>
#include <utility>
#include <variant>

#include "proxy/admin/admin.h"
#include "proxy/admin/operation.h"
#include "proxy/pages/html_pages.h"
#include "proxy/reports/admin_reply.h"

namespace outrider::proxy {

namespace {
enum RouteOption : unsigned {
    kAsIs = 0,
    kHtml = 1,    // browsers get tables
    kStatus = 2,  // also on status_listen

    // Makes a GET reject unknown query parameters, as every POST does. Use it where ignoring a typo would be
    // dangerous. For example, a job that mistypes ?for would get a 200, and wrongly assume that leadership is
    // reserved. A script that mistypes ?state would list all keys, and might resolve them all.
    kStrict = 4,

    kKeysUi = 8,  // browsers get keys_page.js
};
}  // namespace

struct Admin::Route {
    using Handler = AdminReply (Admin::*)(const AdminRequest&);
    using AsyncHandler = void (Admin::*)(const AdminRequest&, const Done&);

    std::variant<Handler, AsyncHandler> handler;
    unsigned options;
    AdminOperation operation;
};

// The first match wins. tests/docs/reference.py writes the table of docs/admin.md from these rows.
const std::vector<Admin::Route>& Admin::routes() {
    using enum QueryParameter::Type;
    static const std::vector<Route> all = {
        {&Admin::overview,
         kAsIs,
         {.method = "GET",
          .path = "/",
          .summary = "the admin UI for browsers; other clients get /overview",
          .response = "Overview"}},
        {&Admin::overview,
         kAsIs,
         {.method = "GET",
          .path = "/overview",
          .summary = "active alerts, the last hour of traffic, routes, clusters and stores",
          .response = "Overview",
          .parameters = {{"after", kText, "omits the last hour's data points up to this one"},
                         {"brief", kFlag, "omits each route's data points"}}}},
        {&Admin::help,
         kHtml,
         {.method = "GET", .path = "/help", .summary = "the list of paths", .response = "Help"}},
        {&Admin::openapi,
         kAsIs,
         {.method = "GET",
          .path = "/openapi.json",
          .summary = "this API in OpenAPI 3.1",
          .response = "OpenApi"}},
        {&Admin::ready,
         kStatus,
         {.method = "GET",
          .path = "/ready",
          .summary = "200 when this sidecar should receive traffic, otherwise 503 with the reason",
          .response = "Probe",
          .parameters = {{"sidecar", kFlag, "ignores the service, the key stores and other members"}},
          .is_probe = true}},
        {&Admin::live,
         kStatus,
         {.method = "GET",
          .path = "/live",
          .summary = "200 while the main thread is responsive",
          .response = "Probe"}},
        {&Admin::metrics,
         kStatus,
         {.method = "GET",
          .path = "/metrics",
          .summary = "metrics in Prometheus text format, or OpenMetrics on request",
          .response = "Metrics"}},
        {&Admin::config,
         kAsIs,
         {.method = "GET",
          .path = "/config",
          .summary = "the configuration in use, with its defaults and without credentials",
          .response = "Config",
          .parameters =
              {{"format", kText, "toml returns a file that can be loaded again", {"json", "toml"}}}}},
        {&Admin::requests,
         kHtml,
         {.method = "GET",
          .path = "/requests",
          .summary = "the 100 oldest requests in flight, and what each is waiting for",
          .response = "Requests"}},
        {&Admin::clusters,
         kHtml,
         {.method = "GET",
          .path = "/clusters",
          .summary = "clusters and endpoints, with their load and health",
          .response = "Clusters"}},
        {&Admin::listeners,
         kHtml,
         {.method = "GET",
          .path = "/listeners",
          .summary = "listeners, their addresses and connections",
          .response = "Listeners"}},
        {&Admin::rollout_page,
         kHtml,
         {.method = "GET",
          .path = "/rollout",
          .summary = "the config version that this sidecar serves, and why",
          .response = "Rollout"}},
        {&Admin::route_list,
         kHtml,
         {.method = "GET",
          .path = "/routes",
          .summary = "routes in the order in which they match, with their counts and policies",
          .response = "Routes"}},
        {&Admin::leaders,
         kHtml,
         {.method = "GET",
          .path = "/leader",
          .summary =
              "leader election groups: each leader, its fencing token, and how long it has been the leader",
          .response = "Groups"}},
        {&Admin::leader,
         kHtml | kStatus | kStrict,
         {.method = "GET",
          .path = "/leader/{group}",
          .summary = "200 if this sidecar is the group's leader and is not handing over, otherwise 503",
          .response = "Group",
          .parameters = {{"for", kText,
                          "keeps leadership for this long, such as 2s; this counts as a change"}},
          .is_probe = true}},
        {&Admin::transfer_leadership,
         kHtml,
         {.method = "POST",
          .path = "/leader/{group}/transfer",
          .summary = "hands over leadership, and works on any member; 409 with the reason on failure",
          .response = "Transfer",
          .parameters = {{"to", kText, "names the successor"},
                         {"force", kFlag, "accepts a successor that is missing writes"},
                         {"wait", kFlag, "responds when the next leader is elected"}}}},
        {&Admin::wrapper_report,
         kAsIs,
         {.method = "POST",
          .path = "/leader/{group}/exec",
          .summary = "accepts a report from `outrider exec`, and returns whether to run the program",
          .response = "WrapperOrder",
          .body = "WrapperReport"}},
        {&Admin::leader,
         kHtml | kStatus | kStrict,
         {.method = "GET",
          .path = "/leader/{group}/{partition}",
          .summary = "200 if this sidecar is the partition's leader, otherwise 503",
          .response = "Group",
          .parameters = {{"for", kText,
                          "keeps leadership for this long, such as 2s; this counts as a change"}},
          .is_probe = true}},
        {&Admin::members,
         kHtml,
         {.method = "GET",
          .path = "/members",
          .summary = "gossip members, and the endpoints that operators have marked",
          .response = "Members"}},
        {&Admin::avoid_endpoint,
         kHtml,
         {.method = "POST",
          .path = "/members/avoid",
          .summary = "makes all members avoid an endpoint",
          .response = "Mark",
          .parameters = {{"endpoint", kRequired, "IP:PORT, as /clusters shows it"},
                         {"for", kText, "sets the duration, 1h by default"}}}},
        {&Admin::allow_endpoint,
         kHtml,
         {.method = "POST",
          .path = "/members/allow",
          .summary = "lets all members use an endpoint again",
          .response = "Mark",
          .parameters = {{"endpoint", kRequired, "IP:PORT, as /clusters shows it"}}}},
        {&Admin::stores,
         kKeysUi,
         {.method = "GET",
          .path = "/idempotency",
          .summary = "idempotency key stores, with their health, usage and age",
          .response = "Stores"}},
        {&Admin::list_keys,
         kKeysUi | kStrict,
         {.method = "GET",
          .path = "/idempotency/{store}",
          .summary = "a page of the store's keys, unordered; a page may be empty or repeat a key",
          .response = "Keys",
          .parameters =
              {{"state", kText, "filters by state", {"unknown", "in_flight", "done"}},
               {"route", kText, "filters by route"},
               {"service", kText, "filters by service"},
               {"method", kText, "filters by method"},
               {"path", kText, "filters by path, such as /orders/{id}/refund"},
               {"status", kText, "filters by stored status, such as 500 or 5xx"},
               {"since", kText, "filters by the request's time, such as 2h or 2030-01-31T09:00:00Z"},
               {"value", kText, "filters by a value that idempotency.record has saved; only over loopback"},
               {"newest", kText, "returns only the page's newest keys, up to this many, in order"},
               {"key", kText, "returns the entries with this key, ID, request ID or recorded value instead"},
               {"keys", kText, "like key, for a comma-separated list; state then filters those found by key"},
               {"cursor", kText, "continues from the previous page's cursor"}}}},
        {&Admin::show_key,
         kKeysUi,
         {.method = "GET",
          .path = "/idempotency/{store}/{key}",
          .summary = "one entry; 404 if none matches, and 409 with the matching keys if there are several",
          .response = "Key",
          .parameters = {{"route", kText, "searches only the keys of this route"}}}},
        {&Admin::show_response,
         kAsIs,
         {.method = "POST",
          .path = "/idempotency/{store}/{key}/response",
          .summary =
              "the key's stored response, with Set-Cookie masked; each call is logged; 409 if there is none",
          .response = "KeyResponse",
          .parameters = {{"route", kText, "searches only the keys of this route"}}}},
        {&Admin::resolve_key,
         kHtml,
         {.method = "POST",
          .path = "/idempotency/{store}/{key}/resolve",
          .summary = "resolves a key with an unknown outcome; 409 if the key is in another state, or its "
                     "request may still be executed",
          .response = "Resolved",
          .parameters = {{"outcome",
                          kRequired,
                          "whether the service executed the request",
                          {"executed", "not-executed"}},
                         {"force", kFlag, "with not-executed, also releases a key that is done"},
                         {"status", kText,
                          "with executed, retries get this status, and the request's body as JSON"},
                         {"if_match", kText, "responds with 409 unless the entry still has this etag"},
                         {"route", kText, "searches only the keys of this route"}},
          .body = "StoredResponse"}},
        {&Admin::certificates,
         kHtml,
         {.method = "GET",
          .path = "/certificates",
          .summary = "the certificates in use, and why any newer files were rejected",
          .response = "Certificates"}},
        {&Admin::server_info,
         kHtml,
         {.method = "GET",
          .path = "/server_info",
          .summary = "version, node, uptime and config generation",
          .response = "Server"}},
        {&Admin::reload,
         kAsIs,
         {.method = "POST",
          .path = "/reload",
          .summary = "reloads the configuration; 422 with messages if it is rejected",
          .response = "Reloaded",
          .parameters = {{"dry_run", kFlag, "only validates it"},
                         {"allow", kText, "accepts the loss of idempotency keys", {"keys"}}}}},
        {&Admin::drain,
         kAsIs,
         {.method = "POST",
          .path = "/drain",
          .summary = "starts a graceful shutdown, like SIGTERM: becomes unready, stops accepting "
                     "connections, and exits when idle",
          .response = "Draining",
          .parameters = {{"inbound", kFlag, "keeps serving outgoing calls until SIGTERM"}}}},
        {&Admin::begin_pause,
         kAsIs,
         {.method = "POST",
          .path = "/pause",
          .summary = "holds requests for `outrider pause`",
          .response = "Pause",
          .parameters = {{"cluster", kText, "selects clusters, such as A,B"},
                         {"timeout", kText, "limits the pause, to 60s by default"}}}},
        {&Admin::renew_pause,
         kAsIs,
         {.method = "POST",
          .path = "/pause/{id}/renew",
          .summary = "keeps a pause alive for another 5 s, and returns its state",
          .response = "Pause"}},
        {&Admin::release_pause,
         kAsIs,
         {.method = "POST",
          .path = "/pause/{id}/release",
          .summary = "resumes as soon as the service responds",
          .response = "Pause"}},
        {&Admin::logging,
         kAsIs,
         {.method = "POST",
          .path = "/logging",
          .summary = "changes the log level until the next reload or restart",
          .response = "Level",
          .parameters = {{"level", kRequired, "such as debug"}}}},
        {&Admin::fail_health,
         kAsIs,
         {.method = "POST",
          .path = "/health/fail",
          .summary =
              "makes /ready return 503, and hands over leadership in every group; traffic is still served",
          .response = "Ready"}},
        {&Admin::restore_health,
         kAsIs,
         {.method = "POST", .path = "/health/ok", .summary = "undoes /health/fail", .response = "Ready"}},
        {&Admin::shutdown,
         kAsIs,
         {.method = "POST",
          .path = "/shutdown",
          .summary = "exits immediately, like SIGINT",
          .response = "Shutdown"}},
    };
    return all;
}

namespace {

// Returns the segments of `path` that stand for the pattern's {names}, or nullopt if the path does not match.
// In "/idempotency/{store}/{key}", each name matches one non-empty segment.
std::optional<std::vector<std::string>> match_path(std::string_view pattern, std::string_view path) {
    std::vector<std::string> parameters;
    while (!pattern.empty() && !path.empty()) {
        const std::string_view want = pattern.substr(0, std::min(pattern.find('/', 1), pattern.size()));
        const std::string_view have = path.substr(0, std::min(path.find('/', 1), path.size()));
        const bool any = want.size() > 1 && want[1] == '{';
        if (any ? have.size() < 2 : have != want) return std::nullopt;
        if (any) parameters.emplace_back(have.substr(1));
        pattern.remove_prefix(want.size());
        path.remove_prefix(have.size());
    }
    if (!pattern.empty() || !path.empty()) return std::nullopt;
    return parameters;
}

}  // namespace

AdminReply Admin::help(const AdminRequest&) {
    Json out = Json::array();
    for (const Route& r : routes())
        out.push_back(
            {{"method", r.operation.method}, {"path", r.operation.path}, {"what", r.operation.summary}});
    return json_reply({{"paths", out}});
}

std::string Admin::openapi_text() {
    std::vector<AdminOperation> operations;
    for (const Route& route : routes())
        operations.push_back(route.operation);
    return openapi_document(operations);
}

AdminReply Admin::openapi(const AdminRequest&) {
    return {.body = openapi_text()};
}

void Admin::handle(AdminRequest request, bool status_only, const Done& done) {
    const auto& all = routes();
    const auto route = std::find_if(all.begin(), all.end(), [&](const Route& r) {
        return match_path(r.operation.path, request.path).has_value();
    });
    if (status_only && (route == all.end() || (route->options & kStatus) == 0)) {
        done(admin_problem(404, "only /ready, /live, /metrics and /leader/GROUP are served here"));
        return;
    }
    if (route == all.end()) {
        done(admin_problem(404, "there is no such path; /help lists them"));
        return;
    }

    const std::string_view wanted = route->operation.method;
    if (request.method != wanted && !(wanted == "GET" && request.method == "HEAD")) {
        AdminReply reply = admin_problem(405, "this path takes " + std::string(wanted));
        reply.allow = wanted == "GET" ? "GET, HEAD" : "POST";
        done(std::move(reply));
        return;
    }
    if (wanted == "POST" && !request.from_operator) {
        done(admin_problem(403, kOperatorsOnly));
        return;
    }
    if (wanted == "POST" || (route->options & kStrict) != 0) {
        if (const auto valid = check_arguments(route->operation, request.query, request.body); !valid) {
            done(admin_problem(400, valid.error().message));
            return;
        }
    }

    request.parameters = *match_path(route->operation.path, request.path);
    if ((route->options & kKeysUi) != 0 && wants_html(request)) {
        done(keys_ui(request));
        return;
    }
    const Done respond = [request, done, html = (route->options & kHtml) != 0](AdminReply reply) {
        done(html ? as_html(request, std::move(reply)) : std::move(reply));
    };
    if (const auto* handler = std::get_if<Route::Handler>(&route->handler)) {
        respond((this->**handler)(request));
        return;
    }
    (this->*std::get<Route::AsyncHandler>(route->handler))(request, respond);
}

}  // namespace outrider::proxy
