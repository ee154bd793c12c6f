#include "proxy/pages/html_pages.h"

#include <algorithm>
#include <string>
#include <vector>

#include <fmt/format.h>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/page/page.h"
#include "base/uv/acceptor.h"
#include "base/uv/loop.h"
#include "proxy/telemetry/traffic_report.h"

namespace outrider::proxy {

namespace {
namespace html_pages {

// ---- JSON as HTML ----

// A list with more columns than this would not fit the page, so each of its items gets a card.
constexpr std::size_t kColumnsMax = 8;

// A member's name decides how its value looks. The value never does, because a user or a client may have
// chosen it.
constexpr std::string_view kUnits[] = {"ms", "seconds"};
constexpr std::string_view kTimes[] = {"since", "not_before", "not_after"};
constexpr std::string_view kIdentifiers[] = {"pid",        "ports",  "token",   "incarnation", "joined",
                                             "generation", "serves", "checked", "current",     "next"};
constexpr std::pair<std::string_view, const char*> kLabels[] = {{"latency_ewma_ms", "Recent latency"},
                                                                {"ports", "Ports open to other hosts"},
                                                                {"since_seconds", "Leader for"}};

// Returns "ms" for "age_ms", and an empty string for a name without a unit.
std::string_view unit_of(std::string_view name) {
    const std::string_view last_word = name.substr(name.rfind('_') + 1);
    return last_word != name && contains(kUnits, last_word) ? last_word : "";
}

// Turns "in_flight" into "In flight", and "age_ms" into "Age".
std::string label_of(std::string name) {
    for (const auto& [member, label] : kLabels) {
        if (member == name) return label;
    }
    if (!unit_of(name).empty()) name.resize(name.rfind('_'));
    std::ranges::replace(name, '_', ' ');
    if (!name.empty() && name[0] >= 'a' && name[0] <= 'z') name[0] = static_cast<char>(name[0] - 'a' + 'A');
    return page::escaped(name);
}

bool is_list_of_objects(const Json& json) {
    const auto is_object = [](const Json& item) { return item.is_object(); };
    return json.is_array() && !json.empty() && std::all_of(json.begin(), json.end(), is_object);
}

bool is_nested(const Json& json) {
    return is_list_of_objects(json) || (json.is_object() && !json.empty());
}

// Returns the attribute that gives a value as much room as it needs.
const char* size_class_of(const Json& json) {
    constexpr std::size_t kShortBytesMax = 18;
    if (is_nested(json)) return R"( class="nested")";
    const bool is_long =
        json.is_string() ? json.get_ref<const std::string&>().size() > kShortBytesMax : json.size() > 2;
    return is_long ? R"( class="long")" : "";
}

std::string time_html(const std::string& time) {
    return fmt::format(R"(<time datetime="{0}">{0}</time>)", page::escaped(time));
}

std::string scalar_html(std::string_view name, const Json& json) {
    constexpr const char* kNothing = R"(<span class="soft">–</span>)";
    if (json.is_boolean()) return json.get<bool>() ? "yes" : "no";
    // Only the endpoints that compete for requests are measured.
    if (name == "latency_ewma_ms" && json == 0) return kNothing;
    if (json.is_number() && contains(kIdentifiers, name)) return json.dump();
    if (json.is_number()) {
        return fmt::format(R"(<data value="{0}" data-unit="{1}">{0}{2}{1}</data>)", json.dump(),
                           unit_of(name), unit_of(name).empty() ? "" : " ");
    }

    const std::string text = json.is_string() ? json.get<std::string>() : "";
    if (text.empty()) return kNothing;
    if (contains(kTimes, name)) return time_html(text);
    if (name == "path" && text.size() == OpenRequest::kTextMax) return page::escaped(text) + "…";
    // Color the words that an operator looks for first.
    if (name == "state" && (text == "healthy" || text == "ready" || text == "alive"))
        return R"(<span class="dot good">)" + text + "</span>";
    if (name == "state" && (text == "unhealthy" || text == "ejected" || text == "down" || text == "dead"))
        return R"(<span class="dot bad">)" + text + "</span>";
    return page::message_html(text);
}

std::string value_html(std::string_view name, const Json& json);

std::string facts_html(const Json& object) {
    std::string out = R"(<dl class="facts">)";
    for (const auto& member : object.items()) {
        out += fmt::format("<div{}><dt>{}</dt><dd>{}</dd></div>", size_class_of(member.value()),
                           label_of(member.key()), value_html(member.key(), member.value()));
    }
    return out + "</dl>";
}

// Returns the keys that any of the objects has, or nothing if the objects do not suit a table.
std::vector<std::string> columns_of(const Json& objects) {
    std::vector<std::string> columns;
    for (const Json& object : objects) {
        for (const auto& member : object.items()) {
            if (is_nested(member.value())) return {};
            if (!contains(columns, member.key())) columns.push_back(member.key());
        }
    }
    return columns.size() <= kColumnsMax ? columns : std::vector<std::string>();
}

// A phone shows each row as a block, with the data-label before each cell.
std::string table_html(const Json& objects, const std::vector<std::string>& columns) {
    std::string out = R"(<table class="list rows"><thead><tr>)";
    for (const std::string& column : columns)
        out += R"(<th scope="col">)" + label_of(column) + "</th>";
    out += "</tr></thead><tbody>";
    for (const Json& object : objects) {
        out += "<tr>";
        for (const std::string& column : columns) {
            const Json value = object.value(column, Json());
            out += fmt::format(R"(<td data-label="{}"{}>{}</td>)", label_of(column), size_class_of(value),
                               value_html(column, value));
        }
        out += "</tr>";
    }
    return out + "</tbody></table>";
}

// An item's first member is its name, and becomes its heading.
std::string items_html(const Json& objects) {
    std::string out;
    for (Json object : objects) {
        out += R"(<div class="item">)";
        if (!object.empty() && object.begin()->is_string()) {
            out += "<h3>" + scalar_html(object.begin().key(), *object.begin()) + "</h3>";
            object.erase(object.begin());
        }
        out += facts_html(object) + "</div>";
    }
    return out;
}

std::string value_html(std::string_view name, const Json& json) {
    if (is_list_of_objects(json)) {
        const std::vector<std::string> columns = columns_of(json);
        return columns.empty() ? items_html(json) : table_html(json, columns);
    }
    if (is_nested(json)) return facts_html(json);
    if (!json.is_array() || json.empty()) return scalar_html(name, json);
    std::vector<std::string> items;
    for (const Json& item : json)
        items.push_back(value_html(name, item));
    return joined(items, ", ");
}

std::string card_html(const std::string& content) {
    return R"(<div class="card sheet">)" + content + "</div>";
}

// Puts the simple members into one card, and gives each list and each object its own.
std::string sections_html(const Json& document) {
    if (!document.is_object()) return card_html(value_html("", document));
    Json simple = Json::object();
    std::string sections;
    for (const auto& member : document.items()) {
        const Json& value = member.value();
        if (!is_nested(value) && !(value.is_array() && value.empty())) {
            simple[member.key()] = value;
            continue;
        }
        if (document.size() > 1) sections += "<h2>" + label_of(member.key()) + "</h2>";
        sections +=
            card_html(value.empty() ? R"(<p class="soft">None.</p>)" : value_html(member.key(), value));
    }
    return (simple.empty() ? "" : card_html(facts_html(simple))) + sections;
}

// Links the paths that a browser can open as they are.
std::string help_html(const Json& paths) {
    std::string out = R"(<table class="list rows"><thead><tr><th scope="col">Path</th>)"
                      R"(<th scope="col">What it does</th></tr></thead><tbody>)";
    for (const Json& one : paths) {
        const std::string path = page::escaped(one.value("path", ""));
        const bool opens = one["method"] == "GET" && path.find('{') == std::string::npos;
        out += fmt::format(R"(<tr><td class="long">{} {}</td><td>{}</td></tr>)", one.value("method", ""),
                           opens ? fmt::format(R"(<a href="{0}">{0}</a>)", path) : path,
                           page::message_html(one.value("what", "")));
    }
    return card_html(out + "</tbody></table>");
}

// ---- the frame of each page ----

struct Link {
    std::string_view path;
    std::string_view title;
    bool in_bar = true;
};

constexpr Link kLinks[] = {{"/", "Overview"},
                           {"/idempotency", "Keys"},
                           {"/requests", "Requests"},
                           {"/routes", "Routes"},
                           {"/clusters", "Clusters"},
                           {"/listeners", "Listeners"},
                           {"/server_info", "Server"},
                           {"/config", "Configuration"},
                           {.path = "/rollout", .title = "Config version", .in_bar = false},
                           {.path = "/leader", .title = "Leaders", .in_bar = false},
                           {.path = "/members", .title = "Gossip members", .in_bar = false},
                           {.path = "/certificates", .title = "Certificates", .in_bar = false},
                           {.path = "/help", .title = "Admin API", .in_bar = false}};

AdminReply framed(std::string_view path, const std::string& title, const std::string& content,
                  const std::string& script) {
    std::string body = "<nav>";
    for (const Link& link : kLinks) {
        if (!link.in_bar) continue;
        body += fmt::format(R"(<a href="{}"{}>{}</a>)", link.path,
                            link.path == path ? R"( aria-current="page")" : "", link.title);
    }
    body += "</nav>\n" + content + "\n" +
            R"(<footer><a href="/metrics">metrics</a><a href="/overview">overview as JSON</a>)"
            R"(<a href="/help">all paths</a></footer>)";
    page::Document document = page::make_document(
        title, body, script, std::to_string(uv::random_seed()) + std::to_string(uv::random_seed()));
    return {.content_type = "text/html; charset=utf-8",
            .body = std::move(document.html),
            .content_policy = std::move(document.content_policy)};
}

// Returns the element that a script draws into, and the script's data. Each '<' in the data is escaped, so
// that a value cannot close its element.
std::string scripted_content(const Json& data) {
    std::string out = R"(<main id="page"></main><script type="application/json" id="data">)";
    for (const char c : data.dump(-1, ' ', /*ensure_ascii=*/false, Json::error_handler_t::replace)) {
        if (c == '<') {
            out += "\\u003c";
        } else {
            out += c;
        }
    }
    return out + "</script>";
}

std::string content_html(std::string_view path, const AdminReply& reply) {
    if (!reply.content_type.ends_with("json"))
        return card_html("<pre>" + page::escaped(reply.body) + "</pre>");
    const Json json = Json::parse(reply.body, nullptr, /*allow_exceptions=*/false);
    if (reply.content_type == "application/json")
        return path == "/help" ? help_html(json["paths"]) : sections_html(json);
    return card_html(fmt::format(R"(<p><span class="bad">{} {}:</span> {}</p>)", reply.status,
                                 page::escaped(json.value("title", "")),
                                 page::escaped(json.value("detail", ""))));
}

}  // namespace html_pages
}  // namespace

AdminReply overview_page(const Json& overview) {
    return html_pages::framed("/", "outrider: " + overview["server"]["node"]["name"].get<std::string>(),
                              html_pages::scripted_content(overview),
                              std::string(kElementsScript) + kOverviewScript);
}

AdminReply keys_page(const Json& sidecar) {
    return html_pages::framed("/idempotency", "Keys · " + sidecar["node"].get<std::string>(),
                              html_pages::scripted_content(sidecar),
                              std::string(kElementsScript) + kKeysResolveScript + kKeysScript);
}

AdminReply as_html(const AdminRequest& request, AdminReply reply) {
    if (!wants_html(request)) return reply;
    const auto* const link = std::ranges::find(html_pages::kLinks, request.path, &html_pages::Link::path);
    const std::string title(link != std::end(html_pages::kLinks) ? link->title : request.path);
    const std::string content = fmt::format(
        R"(<main class="linked"><header><b>{}</b><span>as of {}</span></header><h1>{}</h1>{}</main>)",
        page::escaped(request.node), html_pages::time_html(rfc3339(uv::read_wall_clock())),
        page::escaped(title), html_pages::content_html(request.path, reply));
    AdminReply page = html_pages::framed(request.path, title + " · " + request.node, content,
                                         std::string(kElementsScript) + kLinkedScript);
    page.status = reply.status;
    page.allow = reply.allow;
    return page;
}

}  // namespace outrider::proxy
