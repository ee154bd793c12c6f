// Explains an unknown command or option, and names the one that the user probably wants.
#pragma once

#include <span>
#include <string>
#include <string_view>

namespace CLI {
class App;
}

namespace outrider::cli {

// Says what to use instead of some options or commands that do not exist.
struct OptionAdvice {
    std::string_view command;  // one or more names
    std::string_view options;  // each followed by a space
    std::string_view advice;
};

// Returns the command that the user named, such as `keys list`.
const CLI::App& chosen_command(const CLI::App& app);

// Returns a message that lists the valid commands if one is missing or unknown, or else an empty string.
std::string unknown_command(const CLI::App& app);

// Returns the error for an `argument` that is not an option of `command`. It names only the option, because
// the option's value can be a URL with a password.
std::string unknown_option_message(const CLI::App& command, const std::string& argument,
                                   std::span<const OptionAdvice> rows);

}  // namespace outrider::cli
