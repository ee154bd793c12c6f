#include "cli/common/options.h"

#include <algorithm>
#include <functional>

#include <CLI/CLI.hpp>

#include "base/units.h"
#include "config/text/syntax.h"

namespace outrider::cli {

std::string check_duration(const std::string& text) {
    return error_message(parse_duration(text));
}

std::string check_name(const std::string& text) {
    return error_message(config::parse_name(text));
}

std::string check_not_empty(const std::string& text) {
    return text.empty() ? "must not be empty" : "";
}

CLI::Option* add_exactly_once(CLI::App& command, config::ExactlyOnceOption& exactly_once) {
    const auto read = [&exactly_once](const CLI::results_t& words) {
        const auto parsed = config::parse_exactly_once_option(words);
        if (!parsed) throw CLI::ValidationError("--exactly-once", parsed.error().message);
        exactly_once = *parsed;
        return true;
    };
    // Declare the value as optional. If it were required and missing, CLI11 would consume the next option as
    // the value. This way, `read` gets an empty value instead.
    return command
        .add_option("--exactly-once", CLI::callback_t(read),
                    "Commit a POST or PATCH exactly once on these paths, such as /orders/{id}/pay, or on all "
                    "paths with `true`; their handlers must call outrider.mark(). A PUT or DELETE with an "
                    "idempotency key runs at most once")
        ->expected(0, -1)
        ->allow_extra_args()
        ->option_text("PATH ...");
}

std::vector<std::string> trailing_command(const CLI::App& app, CommandWords arguments) {
    // Options must come before the command. In `pause sh -c true`, Outrider would otherwise treat -c as its
    // own option.
    const auto is_option = [](const CLI::Option* one) { return one->nonpositional(); };
    if (!std::ranges::is_partitioned(app.parse_order(), is_option)) throw CLI::ValidationError(kDashesHint);

    // The command is the last N arguments, not counting the first `--`, where N is the number of positional
    // words that CLI11 has seen.
    const auto dashes = std::ranges::find(arguments, "--");
    auto first = arguments.end();
    for (auto words = std::ranges::count_if(app.parse_order(), std::not_fn(is_option)); words > 0;) {
        --first;
        if (first != dashes) --words;
    }
    return {first, arguments.end()};
}

}  // namespace outrider::cli
