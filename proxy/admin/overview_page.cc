// Builds the overview for a browser: fills page/page.html with its initial data.
#include <initializer_list>
#include <string>

#include "base/uv/loop.h"
#include "page/page.h"
#include "proxy/admin/overview.h"

namespace outrider::proxy {

namespace {

// Replaces each {{name}} in the text once; inserted values are not searched again.
std::string fill(std::string_view text,
                 std::initializer_list<std::pair<std::string_view, std::string_view>> values) {
    std::string out;
    for (;;) {
        const std::size_t from = text.find("{{");
        out += text.substr(0, from);
        if (from == std::string_view::npos) return out;
        const std::size_t to = text.find("}}", from);
        for (const auto& [name, value] : values) {
            if (text.substr(from + 2, to - from - 2) == name) out += value;
        }
        text.remove_prefix(to + 2);
    }
}

// Serialises JSON for a script element, escaping '<' so that no value can end the element.
std::string script_data(const Json& json) {
    std::string out;
    for (const char c : json.dump(-1, ' ', false, Json::error_handler_t::replace))
        c == '<' ? out += "\\u003c" : out += c;
    return out;
}

Json pick(const Json& from, std::initializer_list<const char*> keys) {
    Json out = Json::object();
    for (const char* key : keys) {
        if (const auto it = from.find(key); it != from.end()) out[key] = *it;
    }
    return out;
}

std::string tables(const Json& overview) {
    std::string out = "<h1>";
    append_html(out, overview["server"]["node"]["name"].get<std::string>());
    out += "</h1><p>As of " + overview["time"].get<std::string>() +
           ". Load the page again for newer figures.</p>";
    if (overview["alerts"].empty()) {
        out += "<p><b class=\"good\">All is well</b> since " + overview["well_since"].get<std::string>() +
               "</p>";
    } else {
        out += "<h2>What is wrong</h2>";
        Json alerts = Json::array();
        for (const Json& alert : overview["alerts"])
            alerts.push_back(pick(alert, {"what", "since", "details", "action"}));
        append_html_value(out, alerts);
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
        append_html(out, cluster["name"].get<std::string>());
        out += "</h2>";
        Json endpoints = Json::array();
        for (const Json& endpoint : cluster["endpoints"])
            endpoints.push_back(
                pick(endpoint, {"endpoint", "state", "reason", "since", "requests", "failures"}));
        append_html_value(out, endpoints);
    }
    return out;
}

}  // namespace

AdminReply Overview::page(const Json& overview) {
    const std::string nonce = std::to_string(uv::random_seed()) + std::to_string(uv::random_seed());
    std::string title;
    append_html(title, "outrider: " + overview["server"]["node"]["name"].get<std::string>());
    AdminReply reply{200, "text/html; charset=utf-8", {}, {}};
    reply.body = fill(
        kPage,
        {{"nonce", nonce}, {"title", title}, {"tables", tables(overview)}, {"data", script_data(overview)}});
    reply.content_policy = "default-src 'none'; connect-src 'self'; img-src data:; script-src 'nonce-" +
                           nonce + "'; style-src 'nonce-" + nonce +
                           "'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
    return reply;
}

}  // namespace outrider::proxy
