// Declares each admin path with its parameters, and passes a request to its handler.
#include <algorithm>
#include <optional>
#include <utility>
#include <variant>

#include "proxy/admin/admin.h"
#include "proxy/admin/admin_reply.h"
#include "proxy/admin/operation.h"

namespace outrider::proxy {

namespace {
enum RouteOption : unsigned {
    kAsIs = 0,
    kHtml = 1,    // browsers get tables
    kStatus = 2,  // also on status_listen

    // The arguments of this GET are checked like those of a POST. After a mistyped ?for, a job would take the
    // 200 as a promise that the lead lasts. After a mistyped ?state, a script would resolve all keys.
    kStrict = 4,
};
}  // namespace

struct Admin::Route {
    using Handler = AdminReply (Admin::*)(const AdminRequest&);
    using AsyncHandler = void (Admin::*)(const AdminRequest&, const Done&);

    std::variant<Handler, AsyncHandler> handler;
    unsigned options;
    AdminOperation operation;
};

// The first match wins. tests/docs/reference.py writes the table of docs/reference/admin.md from these rows.
const std::vector<Admin::Route>& Admin::routes() {
    using enum QueryParameter::Type;
    static const std::vector<Route> all = {
        {&Admin::overview,
         kAsIs,
         {.method = "GET",
          .path = "/",
          .summary = "a page for a browser; other clients get /overview",
          .response = "Overview"}},
        {&Admin::overview,
         kAsIs,
         {.method = "GET",
          .path = "/overview",
          .summary = "what is wrong now, the last hour, routes, clusters and stores",
          .response = "Overview",
          .parameters = {{"after", kText, "leaves out the points of the hour up to this one"},
                         {"brief", kFlag, "leaves out each route's points"}}}},
        {&Admin::help,
         kHtml,
         {.method = "GET", .path = "/help", .summary = "the list of paths", .response = "Help"}},
        {&Admin::openapi,
         kAsIs,
         {.method = "GET",
          .path = "/openapi.json",
          .summary = "this interface in OpenAPI 3.1",
          .response = "OpenApi"}},
        {&Admin::ready,
         kStatus,
         {.method = "GET",
          .path = "/ready",
          .summary = "200 when this sidecar should receive traffic, else 503 with the reason",
          .response = "Probe",
          .parameters = {{"sidecar", kFlag, "leaves out the application, the stores and other members"}},
          .is_probe = true}},
        {&Admin::live,
         kStatus,
         {.method = "GET",
          .path = "/live",
          .summary = "200 while the main thread works",
          .response = "Probe"}},
        {&Admin::metrics,
         kStatus,
         {.method = "GET",
          .path = "/metrics",
          .summary = "Prometheus text, or OpenMetrics when asked for",
          .response = "Metrics"}},
        {&Admin::config,
         kAsIs,
         {.method = "GET",
          .path = "/config",
          .summary = "the configuration in use, with its defaults and without credentials",
          .response = "Config",
          .parameters = {{"format", kText, "toml gives a file that can be loaded again", {"json", "toml"}}}}},
        {&Admin::requests,
         kHtml,
         {.method = "GET",
          .path = "/requests",
          .summary = "the oldest 100 requests in flight, and what each waits for",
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
          .summary = "the version of the service that this sidecar serves, and why",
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
          .summary = "the groups of leadership: who leads, with which token, and for how long",
          .response = "Groups"}},
        {&Admin::leader,
         kHtml | kStatus | kStrict,
         {.method = "GET",
          .path = "/leader/{group}",
          .summary = "200 if this sidecar leads the group and does not hand over, else 503",
          .response = "Group",
          .parameters = {{"for", kText, "keeps the lead for so long, such as 2s; this counts as a change"}},
          .is_probe = true}},
        {&Admin::transfer_lead,
         kHtml,
         {.method = "POST",
          .path = "/leader/{group}/transfer",
          .summary = "hands the lead over, at any member; 409 with the reason if it cannot",
          .response = "Transfer",
          .parameters = {{"to", kText, "names the successor"},
                         {"force", kFlag, "accepts a successor that lacks writes"},
                         {"wait", kFlag, "responds when the next leader is elected"}}}},
        {&Admin::wrapper_report,
         kAsIs,
         {.method = "POST",
          .path = "/leader/{group}/exec",
          .summary = "takes a report of `outrider exec`, and says whether to run the program",
          .response = "WrapperOrder",
          .body = "WrapperReport"}},
        {&Admin::leader,
         kHtml | kStatus | kStrict,
         {.method = "GET",
          .path = "/leader/{group}/{partition}",
          .summary = "200 if this sidecar leads the partition, else 503",
          .response = "Group",
          .parameters = {{"for", kText, "keeps the lead for so long, such as 2s; this counts as a change"}},
          .is_probe = true}},
        {&Admin::members,
         kHtml,
         {.method = "GET",
          .path = "/members",
          .summary = "the members of gossip, and the endpoints that operators have marked",
          .response = "Members"}},
        {&Admin::avoid_endpoint,
         kHtml,
         {.method = "POST",
          .path = "/members/avoid",
          .summary = "makes all members avoid an endpoint",
          .response = "Mark",
          .parameters = {{"endpoint", kRequired, "IP:PORT, as /clusters shows it"},
                         {"for", kText, "how long, by default 1h"}}}},
        {&Admin::allow_endpoint,
         kHtml,
         {.method = "POST",
          .path = "/members/allow",
          .summary = "lets all members use an endpoint again",
          .response = "Mark",
          .parameters = {{"endpoint", kRequired, "IP:PORT, as /clusters shows it"}}}},
        {&Admin::stores,
         kHtml,
         {.method = "GET",
          .path = "/idempotency",
          .summary = "stores of idempotency keys: whether they work, how full, how old",
          .response = "Stores"}},
        {&Admin::list_keys,
         kHtml | kStrict,
         {.method = "GET",
          .path = "/idempotency/{store}",
          .summary = "a page of the store's keys, in no order; it may be empty, or repeat a key",
          .response = "Keys",
          .parameters = {{"state", kText, "selects by state", {"unknown", "in_flight", "done"}},
                         {"cursor", kText, "continues with the previous page's cursor"}}}},
        {&Admin::show_key,
         kHtml,
         {.method = "GET",
          .path = "/idempotency/{store}/{key}",
          .summary = "one entry; 404 without a match, and 409 with the matching keys if there are several",
          .response = "Key",
          .parameters = {{"route", kText, "searches only the keys of this route"}}}},
        {&Admin::resolve_key,
         kHtml,
         {.method = "POST",
          .path = "/idempotency/{store}/{key}/resolve",
          .summary = "records what became of an unknown key's request; 409 if the key is not unknown, or may "
                     "still execute",
          .response = "Resolved",
          .parameters = {{"outcome", kRequired, "what the application did", {"executed", "not-executed"}},
                         {"force", kFlag, "with not-executed, also frees a key that is done"},
                         {"status", kText,
                          "with executed, retries get this status, and the request's body as JSON"},
                         {"route", kText, "searches only the keys of this route"}},
          .body = "StoredResponse"}},
        {&Admin::certificates,
         kHtml,
         {.method = "GET",
          .path = "/certificates",
          .summary = "the certificates in use, and why newer files are not",
          .response = "Certificates"}},
        {&Admin::server_info,
         kHtml,
         {.method = "GET",
          .path = "/server_info",
          .summary = "version, node, uptime, generation of the configuration",
          .response = "Server"}},
        {&Admin::reload,
         kAsIs,
         {.method = "POST",
          .path = "/reload",
          .summary = "reads the configuration again; 422 with messages if it is refused",
          .response = "Reloaded",
          .parameters = {{"dry_run", kFlag, "only checks it"},
                         {"allow", kText, "accepts the loss of idempotency keys", {"keys"}}}}},
        {&Admin::drain,
         kAsIs,
         {.method = "POST",
          .path = "/drain",
          .summary = "becomes unready, stops accepting, and ends when idle, as after SIGTERM",
          .response = "Draining",
          .parameters = {{"inbound", kFlag, "serves outgoing calls until SIGTERM"}}}},
        {&Admin::begin_pause,
         kAsIs,
         {.method = "POST",
          .path = "/pause",
          .summary = "holds requests for `outrider pause`",
          .response = "Pause",
          .parameters = {{"cluster", kText, "names clusters, as in A,B"},
                         {"timeout", kText, "limits the pause, by default to 60s"}}}},
        {&Admin::renew_pause,
         kAsIs,
         {.method = "POST",
          .path = "/pause/{id}/renew",
          .summary = "keeps a pause for 5 s more, and returns its state",
          .response = "Pause"}},
        {&Admin::release_pause,
         kAsIs,
         {.method = "POST",
          .path = "/pause/{id}/release",
          .summary = "resumes as soon as the application responds",
          .response = "Pause"}},
        {&Admin::logging,
         kAsIs,
         {.method = "POST",
          .path = "/logging",
          .summary = "changes the log level until the next reload or start",
          .response = "Level",
          .parameters = {{"level", kRequired, "such as debug"}}}},
        {&Admin::fail_health,
         kAsIs,
         {.method = "POST",
          .path = "/health/fail",
          .summary = "makes /ready return 503, and hands over each lead; traffic is still served",
          .response = "Ready"}},
        {&Admin::restore_health,
         kAsIs,
         {.method = "POST", .path = "/health/ok", .summary = "undoes /health/fail", .response = "Ready"}},
        {&Admin::shutdown,
         kAsIs,
         {.method = "POST",
          .path = "/shutdown",
          .summary = "ends at once, as after SIGINT",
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
