// Holds the options and checks that several commands share.
//
// Each command has a function add_NAME(app, code), which declares the command and its options. The chosen
// command runs while `app` parses the command line. It stores the process's exit code in `code`: unless a
// comment says otherwise, that is 0 on success, or 1 with the reason on stderr.
#pragma once

#include <span>
#include <string>
#include <vector>

#include "config/shorthand.h"

namespace CLI {
class App;
class Option;
}  // namespace CLI

namespace outrider::cli {

// Holds the whole command line, and must outlive the parse.
using CommandWords = std::span<const std::string>;

// As CLI11 expects, each check_ function returns an error message, or an empty string for a valid value.
std::string check_duration(const std::string& text);
std::string check_name(const std::string& text);

// An unset shell variable must not turn an option off unnoticed.
std::string check_not_empty(const std::string& text);

CLI::Option* add_exactly_once(CLI::App& command, config::ExactlyOnceOption& exactly_once);

inline constexpr const char* kDashesHint = "put `--` before the command so that its options are passed to it";

// Returns the command at the end of `arguments`. CLI11's own copy is not used, because it splits words such
// as [a,b].
std::vector<std::string> trailing_command(const CLI::App& app, CommandWords arguments);

}  // namespace outrider::cli
