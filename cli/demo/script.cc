#include "cli/demo/script.h"

#include <atomic>
#include <csignal>
#include <cstdio>
#include <thread>

#include "base/uv/loop.h"

namespace outrider::cli::tour {
namespace {
std::atomic<bool> signal_arrived{false};
}  // namespace

void check(bool condition, const std::string& complaint) {
    if (!condition) throw ScenarioFailure{.reason = complaint};
}

void catch_signals() {
    std::signal(SIGPIPE, SIG_IGN);
    for (const int signum : {SIGINT, SIGTERM, SIGHUP})
        std::signal(signum, [](int) { signal_arrived = true; });
}

void nap() {
    std::this_thread::sleep_for(50ms);
    if (signal_arrived) throw Interrupted{};
}

void print_line(const std::string& line) {
    std::puts(line.c_str());
    if (std::fflush(stdout) != 0) throw Interrupted{};
}

double seconds_since(Instant start) {
    return seconds_of(uv::read_clock() - start);
}

}  // namespace outrider::cli::tour
