// Builds the overview's HTML page. It holds the initial data for overview_page.js, and tables for a
// browser without scripts.
#include <initializer_list>
#include <string>

#include "base/page/page.h"
#include "proxy/admin/overview.h"

namespace outrider::proxy {

namespace {

constexpr const char* kFooter = R"(<footer>
<a href="/requests">requests</a>
<a href="/clusters">clusters</a><a href="/listeners">listeners</a><a href="/routes">routes</a>
<a href="/idempotency">keys</a><a href="/server_info">server</a><a href="/config">configuration</a>
<a href="/metrics">metrics</a><a href="/overview">this page as JSON</a><a href="/help">all paths</a>
</footer>
)";

// Serializes JSON for a script element, escaping '<' so that a value cannot close the element.
std::string script_data(const Json& json) {
    std::string out;
    for (const char c : json.dump(-1, ' ', /*ensure_ascii=*/false, Json::error_handler_t::replace)) {
        if (c == '<') {
            out += "\\u003c";
        } else {
            out += c;
        }
    }
    return out;
}

Json pick(const Json& from, std::initializer_list<const char*> keys) {
    Json out = Json::object();
    for (const char* key : keys) {
        if (const auto it = from.find(key); it != from.end()) out[key] = *it;
    }
    return out;
}

std::string alert_item(const Json& alert) {
    const auto html = [](const Json& text) { return page::message_html(text.get<std::string>()); };
    std::string out = alert["failing"].get<bool>() ? "<li class=\"failing\">" : "<li>";
    out += "<div><b>" + html(alert["what"]) + "</b> since " + html(alert["since"]) + "</div><ul>";
    for (const Json& detail : alert["details"])
        out += "<li>" + html(detail) + "</li>";
    return out + "</ul><p>" + html(alert["action"]) + "</p></li>";
}

std::string tables(const Json& overview) {
    std::string out = "<h1>";
    out += page::escaped(overview["server"]["node"]["name"].get<std::string>());
    out += "</h1><p>outrider " + overview["server"]["version"].get<std::string>() + ", as of " +
           overview["time"].get<std::string>() + ". Reload the page to update it.</p>";
    const Json& headline = overview["headline"];
    out += "<p><b class=\"" + headline["tone"].get<std::string>() + "\">" +
           page::escaped(headline["text"].get<std::string>()) + "</b>";
    if (headline.contains("since")) out += " since " + headline["since"].get<std::string>();
    out += "</p>";
    if (!overview["alerts"].empty()) {
        out += "<h2>Alerts</h2>";
        out += "<ul class=\"alerts\">";
        for (const Json& alert : overview["alerts"])
            out += alert_item(alert);
        out += "</ul>";
    }

    Json keys = Json::array();
    for (const Json& route : overview["routes"]) {
        if (!route.contains("keys")) continue;
        keys.push_back({{"route", route["name"]}});
        keys.back().update(pick(route["keys"], {"store", "executed", "replayed", "reused",
                                                "other_credentials", "compared_fields"}));
    }
    if (!keys.empty()) {
        out += "<h2>Idempotency keys</h2>";
        append_html_value(out, keys);
    }

    Json routes = Json::array();
    for (const Json& route : overview["routes"]) {
        routes.push_back({{"route", route["name"]}});
        if (route.contains("minute")) routes.back().update(route["minute"]);
    }
    out += "<h2>Routes, last minute</h2>";
    append_html_value(out, routes);

    for (const Json& cluster : overview["clusters"]) {
        out += "<h2>Cluster ";
        out += page::escaped(cluster["name"].get<std::string>());
        out += "</h2>";
        Json endpoints = Json::array();
        for (const Json& endpoint : cluster["endpoints"])
            endpoints.push_back(pick(endpoint, {"endpoint", "state", "reason", "since", "requests",
                                                "failures", "wait_behind_others_ms", "pooled_because"}));
        append_html_value(out, endpoints);
    }

    for (const auto& [key, title] : {std::pair{"paths", "Paths, last minute"},
                                     {"in_flight", "Requests in flight"},
                                     {"duplicates", "Duplicates"},
                                     {"rollout", "Config version"},
                                     {"leaders", "Leaders"},
                                     {"members", "Gossip members"},
                                     {"certificates", "Certificates"}}) {
        if (overview[key].empty()) continue;
        out += std::string("<h2>") + title + "</h2>";
        append_html_value(out, overview[key]);
    }
    return out;
}

}  // namespace

AdminReply Overview::page(const Json& overview) {
    const std::string body = "<noscript>" + tables(overview) + "</noscript>\n<main id=\"page\"></main>\n" +
                             kFooter + R"(<script type="application/json" id="data">)" +
                             script_data(overview) + "</script>";
    page::Document document = page::make_document(
        "outrider: " + overview["server"]["node"]["name"].get<std::string>(), body, kOverviewScript,
        std::to_string(uv::random_seed()) + std::to_string(uv::random_seed()));
    return {.content_type = "text/html; charset=utf-8",
            .body = std::move(document.html),
            .content_policy = std::move(document.content_policy)};
}

}  // namespace outrider::proxy
