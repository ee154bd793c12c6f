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

namespace outrider::proxy {

namespace {
namespace html_pages {

// ---- JSON as HTML ----

// A list with more columns than this would not fit the page, so each of its items gets a card.
constexpr std::size_t kColumnsMax = 8;

// Turns "in_flight" into "In flight".
std::string label_of(std::string name) {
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

std::string scalar_html(const Json& json) {
    if (json.is_boolean()) return json.get<bool>() ? "yes" : "no";
    if (json.is_number_float()) return fmt::format("{:.6g}", json.get<double>());
    if (json.is_number()) return json.dump();
    const std::string text = json.is_string() ? json.get<std::string>() : "";
    if (text.empty()) return R"(<span class="soft">–</span>)";

    // Color the words that an operator looks for first.
    if (text == "healthy" || text == "ready" || text == "alive")
        return R"(<span class="dot good">)" + text + "</span>";
    if (text == "unhealthy" || text == "ejected" || text == "down" || text == "dead")
        return R"(<span class="dot bad">)" + text + "</span>";
    return page::message_html(text);
}

std::string value_html(const Json& json);

std::string facts_html(const Json& object) {
    std::string out = R"(<dl class="facts">)";
    for (const auto& member : object.items()) {
        out += fmt::format("<div{}><dt>{}</dt><dd>{}</dd></div>", size_class_of(member.value()),
                           label_of(member.key()), value_html(member.value()));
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
                               value_html(value));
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
            out += "<h3>" + scalar_html(*object.begin()) + "</h3>";
            object.erase(object.begin());
        }
        out += facts_html(object) + "</div>";
    }
    return out;
}

std::string value_html(const Json& json) {
    if (is_list_of_objects(json)) {
        const std::vector<std::string> columns = columns_of(json);
        return columns.empty() ? items_html(json) : table_html(json, columns);
    }
    if (is_nested(json)) return facts_html(json);
    if (!json.is_array() || json.empty()) return scalar_html(json);
    std::vector<std::string> items;
    for (const Json& item : json)
        items.push_back(value_html(item));
    return joined(items, ", ");
}

std::string card_html(const std::string& content) {
    return R"(<div class="card sheet">)" + content + "</div>";
}

// Puts the simple members into one card, and gives each list and each object its own.
std::string sections_html(const Json& document) {
    if (!document.is_object()) return card_html(value_html(document));
    Json simple = Json::object();
    std::string sections;
    for (const auto& member : document.items()) {
        const Json& value = member.value();
        if (!is_nested(value) && !(value.is_array() && value.empty())) {
            simple[member.key()] = value;
            continue;
        }
        if (document.size() > 1) sections += "<h2>" + label_of(member.key()) + "</h2>";
        sections += card_html(value.empty() ? R"(<p class="soft">None.</p>)" : value_html(value));
    }
    return (simple.empty() ? "" : card_html(facts_html(simple))) + sections;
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

std::string content_html(const AdminReply& reply) {
    if (!reply.content_type.ends_with("json"))
        return card_html("<pre>" + page::escaped(reply.body) + "</pre>");
    const Json json = Json::parse(reply.body, nullptr, /*allow_exceptions=*/false);
    if (reply.content_type == "application/json") return sections_html(json);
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
        page::escaped(request.node), rfc3339(uv::read_wall_clock()), page::escaped(title),
        html_pages::content_html(reply));
    AdminReply page = html_pages::framed(request.path, title + " · " + request.node, content, "");
    page.status = reply.status;
    page.allow = reply.allow;
    return page;
}

}  // namespace outrider::proxy
