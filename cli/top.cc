// Shows the admin overview in a terminal: current problems, the last hour, routes and clusters.
#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <ctime>
#include <string>
#include <vector>

#include <nlohmann/json.hpp>
#include <sys/ioctl.h>
#include <unistd.h>

#include "cli/admin_client.h"
#include "cli/commands.h"

namespace outrider::cli {

namespace {
using namespace std::chrono_literals;
using Overview = nlohmann::ordered_json;

constexpr Duration kRefresh = 1s;
constexpr Duration kOverviewTimeout = 5s;

constexpr const char* kPlain = "";
constexpr const char* kBold = "\x1b[1m";
constexpr const char* kSoft = "\x1b[2m";
constexpr const char* kRed = "\x1b[1;31m";
constexpr const char* kYellow = "\x1b[1;33m";
constexpr const char* kGreen = "\x1b[1;32m";

struct Line {
    std::string text;
    const char* style = kPlain;
};

// Names, paths and reasons are untrusted, so their control characters must not reach the terminal.
std::string printable(std::string text) {
    for (std::size_t i = 0; i < text.size(); ++i) {
        const auto byte = static_cast<unsigned char>(text[i]);
        const bool c1 = byte >= 0x80 && byte < 0xA0 && i > 0 && text[i - 1] == '\xC2';
        if (c1) text[i - 1] = '?';
        if (c1 || byte < 0x20 || byte == 0x7F) text[i] = '?';
    }
    return text;
}

bool begins_character(char c) {
    return (static_cast<unsigned char>(c) & 0xC0) != 0x80;
}

std::string clip(const std::string& text, std::size_t columns) {
    std::size_t end = 0;
    for (std::size_t used = 0; end < text.size(); ++end) {
        if (begins_character(text[end]) && used++ == columns) break;
    }
    return text.substr(0, end);
}

// A negative width aligns the text to the right.
std::string column(const std::string& text, int columns) {
    const auto width = static_cast<std::size_t>(std::abs(columns));
    const std::string shown = clip(text, width);
    const auto used = static_cast<std::size_t>(std::count_if(shown.begin(), shown.end(), begins_character));
    const std::string space(width - used, ' ');
    return (columns < 0 ? space + shown : shown + space) + "  ";
}

std::int64_t unix_seconds(const std::string& rfc3339) {
    std::tm parts{};
    ::strptime(rfc3339.c_str(), "%Y-%m-%dT%H:%M:%SZ", &parts);
    return ::timegm(&parts);
}

std::string since(const Overview& overview, const std::string& begin) {
    const std::int64_t s = std::max<std::int64_t>(0, unix_seconds(overview["time"]) - unix_seconds(begin));
    const std::string length = s < 90     ? std::to_string(s) + " s"
                               : s < 5400 ? std::to_string(s / 60) + " min"
                                          : std::to_string(s / 3600) + " h";
    return "since " + begin + " (" + length + ")";
}

std::string latency(std::uint64_t us) {
    char text[32];
    const double ms = static_cast<double>(us) / 1000;
    std::snprintf(text, sizeof text, ms < 10 ? "%.1f ms" : "%.0f ms", ms);
    return us == 0 ? "-" : text;
}

std::string share(std::uint64_t part, std::uint64_t all) {
    char text[32];
    std::snprintf(text, sizeof text, "%.2f %%", 100.0 * static_cast<double>(part) / static_cast<double>(all));
    return all == 0 ? "-" : text;
}

// Draws one character for each minute of the hour.
std::string bars(const Overview& points) {
    constexpr std::size_t kMinute = 12;
    std::vector<std::uint64_t> minutes;
    for (std::size_t i = 0; i < points.size(); ++i) {
        if (i % kMinute == 0) minutes.push_back(0);
        minutes.back() += points[i].get<std::uint64_t>();
    }
    const std::uint64_t maximum = minutes.empty() ? 0 : *std::max_element(minutes.begin(), minutes.end());
    static constexpr const char* kBars[] = {" ", "▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"};
    std::string out;
    for (const std::uint64_t minute : minutes)
        out += kBars[maximum == 0 ? 0 : (minute * 8 + maximum - 1) / maximum];
    return out;
}

void add_alerts(std::vector<Line>& out, const Overview& overview) {
    const Overview& alerts = overview["alerts"];
    if (alerts.empty()) {
        out.push_back({"All is well, " + since(overview, overview["well_since"]), kGreen});
        return;
    }
    for (const Overview& alert : alerts) {
        out.push_back({alert["what"].get<std::string>() + ", " + since(overview, alert["since"]),
                       alert["failing"].get<bool>() ? kRed : kYellow});
        for (const Overview& detail : alert["details"])
            out.push_back({"    " + detail.get<std::string>()});
        out.push_back({"    " + alert["action"].get<std::string>(), kSoft});
    }
}

void add_routes(std::vector<Line>& out, const Overview& overview) {
    out.push_back({column("ROUTE, LAST MINUTE", 30) + column("REQUESTS", -10) + column("FAILED", -8) +
                       column("P50", -9) + column("P99", -9) + column("RETRIES", -8),
                   kBold});
    const auto row = [&](const std::string& name, const Overview& minute, const std::string& retries) {
        const std::uint64_t requests = minute["requests"];
        const std::uint64_t failures = minute["failures"];
        out.push_back({column(name, 30) + column(std::to_string(requests), -10) +
                           column(share(failures, requests), -8) + column(latency(minute["p50_us"]), -9) +
                           column(latency(minute["p99_us"]), -9) + column(retries, -8),
                       failures != 0 ? kRed : kPlain});
    };
    row("all requests", overview["minute"], "");
    for (const Overview& route : overview["routes"]) {
        if (!route.contains("minute")) continue;
        row(route["name"], route["minute"],
            route.contains("retry") ? std::to_string(route["retry"]["retries"].get<std::uint64_t>()) : "-");
    }
}

void add_clusters(std::vector<Line>& out, const Overview& overview) {
    out.push_back(
        {column("CLUSTER, ENDPOINT", 30) + column("ATTEMPTS", -10) + column("FAILED", -8) + "STATE", kBold});
    for (const Overview& cluster : overview["clusters"]) {
        const std::uint64_t pending = cluster["pending"];
        out.push_back({cluster["name"].get<std::string>() +
                       (pending != 0 ? ": " + std::to_string(pending) + " waiting" : "")});
        for (const Overview& e : cluster["endpoints"]) {
            const std::string state = e.value("state", "unknown");
            out.push_back({column("  " + e["endpoint"].get<std::string>(), 30) +
                               column(std::to_string(e["requests"].get<std::uint64_t>()), -10) +
                               column(std::to_string(e["failures"].get<std::uint64_t>()), -8) + state +
                               (e.contains("reason") ? ": " + e["reason"].get<std::string>() : ""),
                           state == "healthy" || state == "cold" ? kPlain : kRed});
        }
    }
}

std::vector<Line> lines_of(const Overview& overview) {
    const Overview& server = overview["server"];
    std::vector<Line> out;
    out.push_back({server["node"]["name"].get<std::string>() + "  outrider " +
                       server["version"].get<std::string>() + "  " + overview["time"].get<std::string>(),
                   kSoft});
    add_alerts(out, overview);
    out.push_back({});
    const Overview& all = overview["hour"]["all"];
    out.push_back({"requests  " + bars(all["requests"]) + "  the last hour"});
    if (const std::string failed = bars(all["failures"]); failed.find_first_not_of(' ') != std::string::npos)
        out.push_back({"failed    " + failed, kRed});
    out.push_back({});
    add_routes(out, overview);
    out.push_back({});
    add_clusters(out, overview);
    return out;
}

// Prints all lines to a file or pipe, and only what fits to a terminal.
void print(const std::vector<Line>& lines, bool terminal) {
    winsize size{};
    if (terminal) ::ioctl(STDOUT_FILENO, TIOCGWINSZ, &size);
    const std::size_t columns = size.ws_col != 0 ? size.ws_col : 1000;
    const std::size_t rows = size.ws_row > 1 ? size.ws_row - 1u : lines.size();
    std::string out = terminal ? "\x1b[H" : "";
    for (std::size_t i = 0; i < std::min(rows, lines.size()); ++i) {
        const std::string text = clip(printable(lines[i].text), columns);
        out += terminal ? lines[i].style + text + "\x1b[0m\x1b[K\n"
                        : text.substr(0, text.find_last_not_of(' ') + 1) + "\n";
    }
    if (terminal) out += "\x1b[J";
    std::fputs(out.c_str(), stdout);
    std::fflush(stdout);
}

}  // namespace

int top(const AdminTarget& target, bool once) {
    const auto address = admin_address(target);
    if (!address) {
        std::fprintf(stderr, "outrider: %s\n", address.error().c_str());
        return 1;
    }
    const bool terminal = !once && ::isatty(STDOUT_FILENO) != 0;
    if (terminal) std::fputs("\x1b[2J", stdout);
    for (;;) {
        const auto response = admin_call(*address, "GET", "/overview", kOverviewTimeout);
        const Overview overview = response && response->status == 200
                                      ? Overview::parse(response->body, nullptr, false)
                                      : Overview();
        const bool good = overview.contains("hour");
        const std::string failure =
            "no overview from " + config::to_string(*address) + ": " +
            (response ? "status " + std::to_string(response->status) : response.error());
        if (good) {
            print(lines_of(overview), terminal);
        } else if (terminal) {
            print({{failure, kRed}}, true);
        } else {
            std::fprintf(stderr, "outrider: %s\n", failure.c_str());
        }
        if (!terminal) return good ? 0 : 1;
        pause_for(kRefresh);
    }
}

}  // namespace outrider::cli
