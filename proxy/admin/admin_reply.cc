#include "proxy/admin/admin_reply.h"

#include <algorithm>
#include <ctime>
#include <optional>
#include <vector>

#include "base/contains.h"
#include "base/http/message.h"
#include "base/page/page.h"

namespace outrider::proxy {

AdminReply json_reply(const Json& json, int status) {
    const std::string text = json.dump(2, ' ', /*ensure_ascii=*/false, Json::error_handler_t::replace);
    return {.status = status, .content_type = "application/json", .body = text + "\n"};
}

AdminReply admin_problem(int status, std::string_view detail, const Json& extensions) {
    Json problem = {{"type", "about:blank"},
                    {"title", http::reason_phrase(status)},
                    {"status", status},
                    {"detail", detail}};
    problem.update(extensions);
    return {.status = status,
            .content_type = "application/problem+json",
            .body = problem.dump(-1, ' ', /*ensure_ascii=*/false, Json::error_handler_t::replace) + "\n"};
}

AdminReply text_reply(int status, std::string body) {
    return {.status = status, .content_type = "text/plain; charset=utf-8", .body = std::move(body)};
}

std::string query_parameter(std::string_view query, std::string_view name) {
    std::optional<std::string> found;
    http::for_each_parameter(query, [&](std::string_view each, std::optional<std::string_view> value) {
        if (each == name) found = value.value_or("1");
        return !found;
    });
    return found.value_or("");
}

namespace {

// Colors the words that an operator looks for first.
void append_html_text(std::string& out, const std::string& text) {
    const bool good = text == "healthy" || text == "ready";
    const bool bad = text == "unhealthy" || text == "ejected";
    if (good || bad) out += good ? "<b class=\"good\">" : "<b class=\"bad\">";
    out += page::escaped(text);
    if (good || bad) out += "</b>";
}

// Writes a row for each object, and a column for each key that any of them has.
void append_html_rows(std::string& out, const Json& objects) {
    std::vector<std::string> columns;
    for (const Json& object : objects) {
        for (const auto& [key, value] : object.items()) {
            if (!contains(columns, key)) columns.push_back(key);
        }
    }
    out += "<table><tr>";
    for (const std::string& column : columns) {
        out += "<th>";
        out += page::escaped(column);
        out += "</th>";
    }
    out += "</tr>";
    for (const Json& object : objects) {
        out += "<tr>";
        for (const std::string& column : columns) {
            out += "<td>";
            if (const auto it = object.find(column); it != object.end()) append_html_value(out, *it);
            out += "</td>";
        }
        out += "</tr>";
    }
    out += "</table>";
}

}  // namespace

// Renders an object as a two-column table, and a list of objects as one table.
void append_html_value(std::string& out, const Json& json) {
    const auto is_object = [](const Json& value) { return value.is_object(); };
    if (json.is_array() && !json.empty() && std::all_of(json.begin(), json.end(), is_object)) {
        append_html_rows(out, json);
        return;
    }
    if (json.is_object()) {
        out += "<table>";
        for (const auto& [key, value] : json.items()) {
            out += "<tr><th>";
            out += page::escaped(key);
            out += "</th><td>";
            append_html_value(out, value);
            out += "</td></tr>";
        }
        out += "</table>";
    } else if (json.is_array()) {
        out += "<ul>";
        for (const auto& value : json) {
            out += "<li>";
            append_html_value(out, value);
            out += "</li>";
        }
        out += "</ul>";
    } else {
        append_html_text(out, json.is_string() ? json.get<std::string>() : json.dump());
    }
}

std::string html_page(std::string_view title, std::string_view body) {
    std::string out = "<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\"><title>outrider: ";
    out += page::escaped(title);
    out +=
        "</title><meta name=\"viewport\" content=\"width=device-width\"><style>"
        "body{font:15px/1.5 system-ui,sans-serif;margin:2rem auto;max-width:70rem;padding:0 "
        "1rem;color:#1c2430}"
        "nav a{margin-right:1rem}table{border-collapse:collapse;margin:.3rem 0}"
        "th,td{text-align:left;vertical-align:top;padding:.2rem .8rem .2rem 0;border-bottom:1px solid "
        "#e3e7ee}"
        "th{font-weight:600;color:#4a5568}ul{margin:0;padding-left:1.1rem}h1{font-size:1.3rem}h2{font-size:1."
        "05rem;margin-top:1.6rem}"
        ".good{color:#0a7d33}.bad{color:#b3261e}</style></head><body><nav>";
    for (const char* path : {"/", "/requests", "/clusters", "/listeners", "/routes", "/idempotency",
                             "/server_info", "/config", "/metrics", "/help"}) {
        out += std::string("<a href=\"") + path + "\">" + (path[1] == '\0' ? "overview" : path + 1) + "</a>";
    }
    out += "</nav><h1>";
    out += page::escaped(title);
    out += "</h1>";
    out += body;
    out += "</body></html>\n";
    return out;
}

bool wants_html(const AdminRequest& request) {
    return request.accept.find("text/html") != std::string::npos;
}

AdminReply as_html(const AdminRequest& request, AdminReply reply) {
    if (!wants_html(request)) return reply;
    std::string body;
    if (reply.content_type == "application/json") {
        append_html_value(body, Json::parse(reply.body, nullptr, /*allow_exceptions=*/false));
    } else {
        body = "<pre>";
        body += page::escaped(reply.body);
        body += "</pre>";
    }
    return {.status = reply.status,
            .content_type = "text/html; charset=utf-8",
            .body = html_page(request.path.substr(1), body),
            .allow = reply.allow};
}

std::string rfc3339(WallTime time) {
    const std::time_t seconds = time.unix_seconds();
    std::tm parts{};
    ::gmtime_r(&seconds, &parts);
    char text[32];
    return {text, std::strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%SZ", &parts)};
}

}  // namespace outrider::proxy
