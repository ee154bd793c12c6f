#include "cli/top/view.h"

#include <algorithm>
#include <cstdint>

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <nlohmann/json.hpp>

#include "base/printable.h"
#include "base/rfc3339.h"
#include "base/units.h"
#include "base/utf8.h"
#include "cli/common/table.h"

namespace outrider::cli {

namespace {

using Overview = nlohmann::ordered_json;
using Screen = std::vector<ScreenLine>;

constexpr std::size_t kColumnsMin = 20;
constexpr std::size_t kLabelColumns = 10;

// ---- text ----

// Breaks at a space where it can, and indents the continuation.
void add_wrapped(Screen& out, std::string_view text, Tone tone, std::size_t columns) {
    const std::string hanging(std::min(text.find_first_not_of(' '), columns / 4) + 2, ' ');
    for (std::string indent;; indent = hanging) {
        std::string_view piece = utf8_cut_to_length(text, columns - indent.size());
        const std::size_t space = text.rfind(' ', piece.size());
        if (piece.size() < text.size() && space != std::string_view::npos && space > piece.size() / 2)
            piece = piece.substr(0, space);
        out.push_back({indent + std::string(piece), tone});
        text.remove_prefix(std::min(text.find_first_not_of(' ', piece.size()), text.size()));
        if (text.empty()) return;
    }
}

std::string text_at(const Overview& object, const char* key) {
    return object.at(key).get<std::string>();
}

std::uint64_t number_at(const Overview& object, const char* key) {
    return object.at(key).get<std::uint64_t>();
}

// Returns the seconds from the overview's time to `time`. Throws std::bad_optional_access if either is
// invalid.
std::int64_t seconds_until(const Overview& overview, const std::string& time) {
    return parse_rfc3339(time).value().unix_seconds() -
           parse_rfc3339(text_at(overview, "time")).value().unix_seconds();
}

template <typename Number>
std::string duration_label(Number seconds) {
    return rough_duration(std::chrono::seconds(static_cast<std::int64_t>(seconds)));
}

std::string since_label(const Overview& overview, const std::string& begin) {
    return "since " + begin + " (" + duration_label(-seconds_until(overview, begin)) + ")";
}

std::string latency_label(std::uint64_t us) {
    const double ms = static_cast<double>(us) / 1000;
    if (us == 0) return "-";
    if (ms < 1) return fmt::format("{:.2f} ms", ms);
    if (ms < 10) return fmt::format("{:.1f} ms", ms);
    return fmt::format("{:.0f} ms", ms);
}

std::string percent_label(std::uint64_t part, std::uint64_t all) {
    if (all == 0) return "-";
    const double percent = 100.0 * static_cast<double>(part) / static_cast<double>(all);
    return part != 0 && percent < 0.01 ? "< 0.01 %" : fmt::format("{:.2f} %", percent);
}

// ---- tables ----

struct TableRow {
    std::vector<std::string> cells;
    Tone tone = Tone::kPlain;
};

// `alignments` has '<' or '>' for each column. The first row is the heading. A line that is too long for the
// terminal is wrapped later.
void add_table(Screen& out, std::string_view alignments, const std::vector<TableRow>& rows,
               std::size_t columns) {
    Table table(
        rows.front().cells,
        {.alignments = std::string(alignments), .column_max = columns / 2, .gap = columns < 80 ? 2U : 3U});
    for (std::size_t i = 1; i < rows.size(); ++i)
        table.add(rows[i].cells);
    const std::vector<std::string> lines = table.lines();
    out.push_back({});
    for (std::size_t i = 0; i < lines.size(); ++i)
        out.push_back({lines[i], i == 0 ? Tone::kHeading : rows[i].tone});
}

// ---- the parts ----

std::string version_served(const Overview& rollout) {
    const std::uint64_t serves = number_at(rollout, "serves");
    const bool local_config = rollout.value("local_config", /*default_value=*/false);
    std::string out = fmt::format("version {}{}", serves, local_config ? ": local config file" : "");
    if (serves == 0 || rollout.value("suspended", /*default_value=*/false))
        out = local_config ? "its local config file" : "no config version";
    if (rollout.value("canary", /*default_value=*/false)) return out + " as a canary";
    if (const std::uint64_t current = rollout.value("current", serves); current != serves)
        return fmt::format("{}, but version {} is current", out, current);
    if (rollout.contains("next")) out += fmt::format(", version {} is proposed", number_at(rollout, "next"));
    return out;
}

void add_header(Screen& out, const Overview& overview) {
    const Overview& server = overview.at("server");
    std::string line = text_at(server.at("node"), "name");
    if (const std::string service = text_at(server.at("node"), "service"); !service.empty())
        line += "  " + service;
    if (const Overview rollout = overview.value("rollout", Overview()); !rollout.is_null())
        line += "  serves " + version_served(rollout);
    out.push_back(
        {fmt::format("{}  outrider {}  up {}  {}", line, text_at(server, "version"),
                     duration_label(number_at(server, "uptime_seconds")), text_at(overview, "time")),
         Tone::kSoft});
}

void add_headline(Screen& out, const Overview& overview) {
    const Overview& headline = overview.at("headline");
    ScreenLine line{text_at(headline, "text"), Tone::kWarning};
    if (text_at(headline, "tone") == "good") line.tone = Tone::kGood;
    if (text_at(headline, "tone") == "bad") line.tone = Tone::kBad;
    if (headline.contains("since")) line.text += ", " + since_label(overview, text_at(headline, "since"));
    out.push_back(line);
}

void add_alerts(Screen& out, const Overview& overview) {
    for (const Overview& alert : overview.at("alerts")) {
        out.push_back({text_at(alert, "what") + ", " + since_label(overview, text_at(alert, "since")),
                       alert.at("failing").get<bool>() ? Tone::kBad : Tone::kWarning});
        for (const Overview& detail : alert.at("details"))
            out.push_back({"    " + detail.get<std::string>()});
        out.push_back({"    " + text_at(alert, "action"), Tone::kSoft});
    }
}

// Draws the last `count` points as a bar chart that is `columns` characters wide. If a character covers
// several points, it shows their mean.
std::string sparkline(const Overview& points, std::size_t count, std::size_t columns) {
    std::vector<double> means(columns);
    for (std::size_t i = 0; i < columns; ++i) {
        const std::size_t from = i * count / columns;
        const std::size_t to = std::max(from + 1, (i + 1) * count / columns);
        for (std::size_t n = from; n < to; ++n)
            means[i] += points.at(points.size() - count + n).get<std::uint32_t>();
        means[i] /= static_cast<double>(to - from);
    }

    const double maximum = *std::max_element(means.begin(), means.end());
    static constexpr const char* kBars[] = {"▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"};
    std::string out;
    // The factor is just below 8, so that the maximum gets the last bar.
    for (const double mean : means)
        out += mean == 0 ? " " : kBars[static_cast<std::size_t>(mean / maximum * 7.999)];
    return out;
}

// The chart spans the time since the sidecar's start, up to an hour.
void add_chart(Screen& out, const Overview& hour, std::size_t columns) {
    const Overview& all = hour.at("all");
    std::uint64_t count = all.at("requests").size();
    if (hour.contains("begin"))
        count = std::min(count, number_at(hour, "last") + 1 - number_at(hour, "begin"));
    out.push_back({});
    if (count == 0) {
        out.push_back({"requests  the first data arrives within 5 s", Tone::kSoft});
        return;
    }

    const std::size_t width = columns - kLabelColumns;
    out.push_back({"requests  " + sparkline(all.at("requests"), count, width)});
    if (const std::string failed = sparkline(all.at("failures"), count, width);
        failed != std::string(width, ' '))
        out.push_back({"failed    " + failed, Tone::kBad});
    const std::string begin = duration_label(count * number_at(hour, "step_seconds")) + " ago";
    out.push_back({fmt::format("{:{}}{:{}}now", "", kLabelColumns, begin, width - 3), Tone::kSoft});
}

void add_routes(Screen& out, const Overview& overview, std::size_t columns) {
    std::vector<TableRow> rows{{{"ROUTE, LAST MINUTE", "REQUESTS", "FAILED", "P50", "P99", "RETRIES"}}};
    const auto row = [&](const std::string& name, const Overview& minute, const std::string& retries) {
        const std::uint64_t requests = number_at(minute, "requests");
        const std::uint64_t failures = number_at(minute, "failures");
        rows.push_back({{name, std::to_string(requests), percent_label(failures, requests),
                         latency_label(number_at(minute, "p50_us")),
                         latency_label(number_at(minute, "p99_us")), retries},
                        failures != 0 ? Tone::kBad : Tone::kPlain});
    };

    row("all requests", overview.at("minute"), "");
    for (const Overview& route : overview.at("routes")) {
        if (!route.contains("minute")) continue;
        row(text_at(route, "name"), route.at("minute"),
            route.contains("retry") ? std::to_string(number_at(route.at("retry"), "retries")) : "-");
    }
    // Put failing routes right after the heading and the total, so that they are on the first screen.
    std::stable_partition(rows.begin() + 2, rows.end(),
                          [](const TableRow& r) { return r.tone == Tone::kBad; });
    add_table(out, "<>>>>>", rows, columns);
}

// Shows the 409 and 422 responses that a retry gets if it differs from the original request.
void add_rejected_retries(Screen& out, std::string_view route, const Overview& keys) {
    const auto other_credentials = keys.value("other_credentials", std::uint64_t{0});
    const auto reused = keys.value("reused", std::uint64_t{0});
    const auto advise = [&out](const std::string& text) { out.push_back({"    " + text, Tone::kSoft}); };
    const std::string stored_errors =
        "If the service reports errors such as an expired token in a 200, a 302 or a 500, Outrider stores "
        "them as results and rejects the corrected retry. Make the service send a 4xx before it executes "
        "anything (docs/tokens-and-graphql.md).";

    if (other_credentials != 0) {
        out.push_back(
            {fmt::format("Route {} rejected {} of its retries with 409 because their credentials had changed",
                         route, other_credentials),
             Tone::kWarning});
        if (const std::string fields = keys.value("compared_fields", ""); !fields.empty())
            advise("Headers compared for the latest one: " + fields);
        if (const std::string fields = keys.value("changed_fields", ""); !fields.empty())
            advise("A recent one differed in: " + fields);
        advise(
            "If clients refresh their token between retries, set idempotency.scope to a verified header that "
            "identifies the user (docs/tokens-and-graphql.md).");
        advise(stored_errors);
    }
    if (reused != 0) {
        out.push_back({fmt::format("Route {} rejected {} of its requests with 422 because their key had been "
                                   "used for a different request",
                                   route, reused),
                       Tone::kWarning});
        advise("Clients must use a new key for each operation, and send the same bytes in each retry.");
        advise(stored_errors);
    }
}

void add_trial(Screen& out, std::string_view route, const Overview& keys) {
    for (const Overview& row : keys.value("trial", Overview::array())) {
        out.push_back({fmt::format("Trial of route {}: {}", route, text_at(row, "text")),
                       row.value("harms", false) ? Tone::kWarning : Tone::kPlain});
    }
    if (keys.contains("echo")) out.push_back({text_at(keys, "echo"), Tone::kWarning});
}

void add_duplicates(Screen& out, const Overview& overview) {
    Screen lines;
    if (const Overview duplicates = overview.value("duplicates", Overview()); !duplicates.is_null()) {
        for (const Overview& path : duplicates.at("paths")) {
            lines.push_back(
                {text_at(path, "summary"), number_at(path, "repeats") != 0 ? Tone::kWarning : Tone::kPlain});
            if (const std::string details = path.value("details", ""); !details.empty())
                lines.push_back({"    " + details, Tone::kSoft});
            const std::string advice = path.value("lines", "").empty()
                                           ? path.value("advice", "")
                                           : "These duplicates are not being blocked. The admin UI shows a "
                                             "config snippet that blocks them.";
            if (!advice.empty()) lines.push_back({"    " + advice, Tone::kSoft});
        }
    }
    for (const Overview& route : overview.at("routes")) {
        if (!route.contains("keys")) continue;
        add_rejected_retries(lines, text_at(route, "name"), route.at("keys"));
        add_trial(lines, text_at(route, "name"), route.at("keys"));
    }
    if (lines.empty()) return;

    out.push_back({});
    out.push_back({"DUPLICATES SINCE STARTUP", Tone::kHeading});
    out.insert(out.end(), lines.begin(), lines.end());
}

void add_paths(Screen& out, const Overview& overview, std::size_t columns) {
    std::vector<TableRow> rows{{{"PATH, LAST MINUTE", "REQUESTS", "FAILED", "OVERDUE", "MEAN WAIT"}}};
    for (const Overview& path : overview.value("paths", Overview::array())) {
        const std::uint64_t requests = number_at(path, "requests");
        const std::uint64_t failures = number_at(path, "failures");
        const std::uint64_t overdue = number_at(path, "overdue");
        Tone tone = Tone::kPlain;
        if (overdue != 0) tone = Tone::kWarning;
        if (failures != 0) tone = Tone::kBad;
        rows.push_back({{text_at(path, "method") + " " + text_at(path, "path"), std::to_string(requests),
                         percent_label(failures, requests), std::to_string(overdue),
                         latency_label(number_at(path, "mean_wait_us"))},
                        tone});
    }
    if (rows.size() > 1) add_table(out, "<>>>>", rows, columns);
}

void add_requests(Screen& out, const Overview& overview, std::size_t columns) {
    if (!overview.contains("in_flight")) return;
    const Overview& in_flight = overview.at("in_flight");
    std::vector<TableRow> rows{{{fmt::format("OLDEST OF {} IN FLIGHT", number_at(in_flight, "count")), "AGE",
                                 "WAITING FOR", "ENDPOINT"}}};
    for (const Overview& request : in_flight.at("requests")) {
        rows.push_back({{text_at(request, "method") + " " + text_at(request, "path"),
                         duration_label(number_at(request, "age_ms") / 1000), text_at(request, "waits_for"),
                         text_at(request, "endpoint")}});
    }
    if (rows.size() > 1) add_table(out, "<><<", rows, columns);
}

void add_clusters(Screen& out, const Overview& overview, std::size_t columns) {
    std::vector<TableRow> rows{{{"CLUSTER, ENDPOINT", "ATTEMPTS", "FAILED", "STATE"}}};
    for (const Overview& cluster : overview.at("clusters")) {
        const std::uint64_t pending = number_at(cluster, "pending");
        rows.push_back(
            {{text_at(cluster, "name") + (pending != 0 ? fmt::format(": {} waiting", pending) : "")}});
        for (const Overview& endpoint : cluster.at("endpoints")) {
            const std::string state = endpoint.value("state", "unknown");
            rows.push_back(
                {{"  " + text_at(endpoint, "endpoint"), std::to_string(number_at(endpoint, "requests")),
                  std::to_string(number_at(endpoint, "failures")),
                  state + (endpoint.contains("reason") ? ": " + text_at(endpoint, "reason") : "")},
                 state == "healthy" || state == "cold" ? Tone::kPlain : Tone::kBad});
        }
    }
    if (rows.size() > 1) add_table(out, "<>><", rows, columns);
}

TableRow group_row(const Overview& group) {
    const std::string name = text_at(group, "group");
    std::vector<std::string> members;
    if (group.contains("partitions")) {
        for (const auto& [member, count] : group.at("led_by").items())
            members.push_back(fmt::format("{} leads {}", member, count.get<std::uint64_t>()));
        const std::uint64_t all = number_at(group, "partitions");
        const std::uint64_t leaderless = number_at(group, "leaderless");
        return {{name, fmt::format("{} of {} partitions have a leader", all - leaderless, all),
                 fmt::to_string(fmt::join(members, ", "))},
                leaderless != 0 ? Tone::kBad : Tone::kPlain};
    }

    for (const Overview& member : group.value("members", Overview::array()))
        members.push_back(text_at(member, "name") +
                          (member.value("may_lead", /*default_value=*/true) ? "" : " (not eligible)"));
    const std::string member_list = fmt::to_string(fmt::join(members, ", "));
    if (!group.contains("leader")) return {{name, "no leader", member_list}, Tone::kBad};
    return {{name,
             fmt::format("{}{} for {}", text_at(group, "leader"),
                         group.value("leads", /*default_value=*/false) ? " (this sidecar)" : "",
                         duration_label(group.at("since_seconds").get<std::int64_t>())),
             member_list}};
}

void add_leaders(Screen& out, const Overview& overview, std::size_t columns) {
    std::vector<TableRow> rows{{{"GROUP", "LEADER", "MEMBERS"}}};
    for (const Overview& group : overview.value("leaders", Overview::array()))
        rows.push_back(group_row(group));
    if (rows.size() > 1) add_table(out, "<<<", rows, columns);

    for (const Overview& group : overview.value("leaders", Overview::array())) {
        const Overview change = group.value("members_change", Overview());
        if (change.is_null()) continue;
        out.push_back({text_at(group, "group") + ": " + text_at(change, "detail"),
                       change.at("settled").get<bool>() ? Tone::kGood : Tone::kWarning});
    }
}

void add_members(Screen& out, const Overview& overview, std::size_t columns) {
    const Overview members = overview.value("members", Overview());
    if (members.is_null()) return;
    const std::uint64_t count = number_at(members, "count");
    std::vector<TableRow> rows{{{fmt::format("MEMBER, {} OF {} READY", number_at(members, "ready"), count),
                                 "STATE", "SERVICE", "ADDRESS"}}};
    for (const Overview& member : members.at("listed")) {
        const bool ready = member.at("ready").get<bool>();
        std::string state = text_at(member, "state");
        if (ready) {
            state = "ready";
        } else if (state == "alive") {
            state = "not ready";
        }
        rows.push_back(
            {{text_at(member, "name"), state, text_at(member, "service"), text_at(member, "address")},
             ready ? Tone::kPlain : Tone::kWarning});
    }
    if (const std::size_t listed = rows.size() - 1; count > listed)
        rows.push_back({{fmt::format("and {} more", count - listed)}, Tone::kSoft});
    add_table(out, "<<<<", rows, columns);
}

void add_certificates(Screen& out, const Overview& overview, std::size_t columns) {
    std::vector<TableRow> rows{{{"CERTIFICATE", "EXPIRY", "NAME"}}};
    for (const Overview& certificate : overview.value("certificates", Overview::array())) {
        const std::int64_t seconds_left = seconds_until(overview, text_at(certificate, "not_after"));
        const Tone unexpired_tone =
            certificate.at("expires_soon").get<bool>() ? Tone::kWarning : Tone::kPlain;
        rows.push_back({{text_at(certificate, "role"),
                         seconds_left > 0 ? "expires in " + duration_label(seconds_left)
                                          : "expired " + duration_label(-seconds_left) + " ago",
                         text_at(certificate, "name")},
                        seconds_left > 0 || unexpired_tone == Tone::kPlain ? unexpired_tone : Tone::kBad});
    }
    if (rows.size() > 1) add_table(out, "<<<", rows, columns);
}

}  // namespace

Screen fit_lines(const Screen& lines, std::size_t columns) {
    Screen out;
    for (const ScreenLine& line : lines) {
        // Names, paths and reasons are untrusted, so their control characters must not reach the terminal.
        std::string text = printable_text(line.text);
        text.erase(text.find_last_not_of(' ') + 1);
        add_wrapped(out, text, line.tone, std::max(columns, kColumnsMin));
    }
    return out;
}

Result<Screen> overview_lines(std::string_view json, std::size_t columns) {
    const std::size_t width = std::max(columns, kColumnsMin);
    const Error unreadable{"the response is not an overview that this version of Outrider can read"};
    Screen out;
    try {
        const Overview overview = Overview::parse(json);
        add_header(out, overview);
        add_headline(out, overview);
        add_alerts(out, overview);
        add_chart(out, overview.at("hour"), width);
        add_routes(out, overview, width);
        add_clusters(out, overview, width);
        add_duplicates(out, overview);
        add_paths(out, overview, width);
        add_requests(out, overview, width);
        add_leaders(out, overview, width);
        add_members(out, overview, width);
        add_certificates(out, overview, width);
    } catch (const Overview::exception&) {
        return unreadable;
    } catch (const std::bad_optional_access&) {
        return unreadable;
    }
    return fit_lines(out, columns);
}

}  // namespace outrider::cli
