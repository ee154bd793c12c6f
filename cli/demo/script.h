// Provides what the scenarios of the tour use to print, to wait, and to check their results.
//
// A scenario is blocking code on the main thread. A failure or a signal ends the scenario with an exception,
// so that destructors stop its processes. Only demo.cc catches these exceptions.
#pragma once

#include <string>
#include <utility>

#include <fmt/format.h>

#include "base/time.h"

namespace outrider::cli::tour {

using namespace std::chrono_literals;

// Limits each wait. It only detects a hang, so it is long enough for a busy machine.
inline constexpr Duration kPatience = 60s;

struct ScenarioFailure {
    std::string reason;
};
struct Interrupted {};

// Throws ScenarioFailure unless the condition holds.
void check(bool condition, const std::string& complaint);

// After this call SIGINT, SIGTERM and SIGHUP make the next nap() throw Interrupted.
void catch_signals();

// Sleeps between two polls.
void nap();

// Throws Interrupted if the reader has closed the output.
void print_line(const std::string& line);

// Prints a line below the scenario's heading.
template <typename... Args>
void say(fmt::format_string<Args...> format, Args&&... args) {
    print_line("   " + fmt::format(format, std::forward<Args>(args)...));
}

// Prints what was counted, in a column beside the label.
template <typename... Args>
void report(const std::string& label, fmt::format_string<Args...> format, Args&&... args) {
    say("  {:<23}{}", label + ":", fmt::format(format, std::forward<Args>(args)...));
}

double seconds_since(Instant start);

}  // namespace outrider::cli::tour
