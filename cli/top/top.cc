#include "cli/top/top.h"

#include <algorithm>
#include <cstdio>
#include <string>
#include <vector>

#include <CLI/CLI.hpp>
#include <fmt/format.h>

#include "base/uv/loop.h"
#include "cli/common/admin_client.h"
#include "cli/top/terminal.h"
#include "cli/top/view.h"
#include "config/text/syntax.h"

namespace outrider::cli {

namespace {
using namespace std::chrono_literals;

constexpr Duration kRefresh = 1s;
constexpr Duration kOverviewTimeout = 5s;
constexpr const char* kOverviewPath = "/overview?brief";
constexpr std::size_t kPipeColumns = 100;  // without a terminal
// Keys and the terminal's size are polled, because libuv would make the shell's stdin non-blocking.
constexpr Duration kKeysInterval = 50ms;

const char* colour_of(Tone tone) {
    switch (tone) {
        case Tone::kPlain:
            break;
        case Tone::kHeading:
            return "\x1b[1m";  // bold
        case Tone::kSoft:
            return "\x1b[2m";  // faint
        case Tone::kGood:
            return "\x1b[1;32m";  // green
        case Tone::kWarning:
            return "\x1b[1;33m";  // yellow
        case Tone::kBad:
            return "\x1b[1;31m";  // red
    }
    return "";
}

Result<std::vector<ScreenLine>> lines_from(const config::HostPort& address,
                                           const Result<HttpResponse>& response, std::size_t columns) {
    const std::string failure = "cannot get the overview from " + config::to_string(address) + ": ";
    if (!response) return Error{failure + response.error().message, response.error().code};
    if (response->status != 200) return Error{failure + "status " + std::to_string(response->status)};
    auto lines = overview_lines(response->body, columns);
    if (!lines) return Error{failure + lines.error().message, lines.error().code};
    return lines;
}

// Refreshes the screen until the user quits. The request is asynchronous, so `q` works while
// the sidecar hangs.
class LiveView {
  public:
    explicit LiveView(config::HostPort address) : address_(std::move(address)) {}

    void run() {
        refresh();
        poll_keys();
        loop_.run();
    }

  private:
    void refresh() {
        fetch_ = start_admin_call(loop_, address_, "GET", kOverviewPath, kOverviewTimeout,
                                  [this](Result<HttpResponse> response) {
                                      response_ = std::move(response);
                                      draw();
                                      loop_.after(kRefresh, [this] { refresh(); });
                                  });
    }

    void poll_keys() {
        const bool resumed = terminal_.take();
        const std::string keys = terminal_.keys();
        if (keys.find_first_of("qQ") != std::string::npos) {
            loop_.stop();
            return;
        }

        // The escape sequences of the arrow keys end with A and B. Those of the page keys contain 5 and 6.
        const std::size_t screen = size_.rows - 1;
        for (const char key : keys) {
            if (key == 'j' || key == 'B') first_line_ += 1;
            if (key == ' ' || key == '6') first_line_ += screen;
            if (key == 'k' || key == 'A') first_line_ -= std::min<std::size_t>(first_line_, 1);
            if (key == 'b' || key == '5') first_line_ -= std::min(first_line_, screen);
        }

        if (resumed || !keys.empty() || terminal_size() != size_) draw();
        loop_.after(kKeysInterval, [this] { poll_keys(); });
    }

    std::vector<ScreenLine> lines() const {
        if (!response_)
            return fit_lines({{"waiting for " + config::to_string(address_), Tone::kSoft}}, size_.columns);
        auto lines = lines_from(address_, *response_, size_.columns);
        return lines ? std::move(*lines) : fit_lines({{lines.error().message, Tone::kBad}}, size_.columns);
    }

    void draw() {
        // Re-enter the alternate screen if the process was suspended. A response may arrive before
        // poll_keys() does that, and must not be drawn on the shell's screen.
        terminal_.take();
        size_ = terminal_size().value_or(size_);
        const std::vector<ScreenLine> all = lines();
        const std::size_t shown = std::min(all.size(), size_.rows - 1);
        first_line_ = std::min(first_line_, all.size() - shown);

        // Erase each line before writing it. Erasing afterward would remove the last character of a
        // full-width line.
        std::string out = "\x1b[H";
        for (std::size_t i = first_line_; i < first_line_ + shown; ++i)
            out += fmt::format("\x1b[K{}{}\x1b[0m\r\n", colour_of(all[i].tone), all[i].text);

        std::string help = "q: quit";
        if (shown < all.size())
            help += fmt::format("  j, k: scroll  lines {} to {} of {}", first_line_ + 1, first_line_ + shown,
                                all.size());
        out += fmt::format("\x1b[J\x1b[{};1H{}{}\x1b[0m", size_.rows, colour_of(Tone::kSoft),
                           help.substr(0, size_.columns));
        if (!terminal_.write(out)) loop_.stop();
    }

    const config::HostPort address_;
    uv::Loop loop_;
    Terminal terminal_;
    TerminalSize size_{.columns = 0, .rows = 1};  // as last drawn
    std::size_t first_line_ = 0;                  // the top line after scrolling
    std::optional<Result<HttpResponse>> response_;
    http::Fetch fetch_;
};

struct TopOptions {
    AdminTarget target;
    bool once = false;
};

// Prints the overview once, as the JSON of /overview?brief.
int print_overview(const AdminTarget& target) {
    return probe(target, kOverviewPath, kOverviewTimeout);
}

// Shows the sidecar's overview, and refreshes it each second. With `once`, or if stdout is no terminal, the
// command prints one overview and returns.
int top(const AdminTarget& target, bool once) {
    const auto address = admin_address(target);
    if (!address) return failed(address.error().message);
    const std::optional<TerminalSize> size = terminal_size();
    if (size && !once) {
        LiveView(*address).run();
        return 0;
    }

    const auto lines = lines_from(*address, admin_call(*address, "GET", kOverviewPath, kOverviewTimeout),
                                  size ? size->columns : kPipeColumns);
    if (!lines) return failed(lines.error().message);
    for (const ScreenLine& line : *lines)
        std::puts(line.text.c_str());
    return 0;
}

}  // namespace

void add_top(CLI::App& app, int& code) {
    const auto options = std::make_shared<TopOptions>();
    auto* command =
        app.add_subcommand("top", "Show live alerts, traffic, routes, clusters and leaders; press q to quit");
    add_admin_options(*command, options->target);
    command->add_flag("--once", options->once, "Print once, without colors");
    auto* json = command->add_flag("--json")->description("Print once, as JSON");
    command->callback([=, &code] {
        code = json->empty() ? top(options->target, options->once) : print_overview(options->target);
    });
}

}  // namespace outrider::cli
