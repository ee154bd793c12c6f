// The messages between `outrider exec` (the wrapper) and its sidecar.
//
// The wrapper sends a WrapperReport to POST /leader/GROUP/exec on the admin port: at a short interval, and at
// once when the report changes. The sidecar responds at once with a WrapperOrder. Both are JSON. Each message
// has the whole state, so it may be repeated or lost, and either process may restart.
//
//   {"wrapper":7,"token":0,"running":false,"leaving":false,"start_timeout_ms":60000,"stop_timeout_ms":10000}
//   {"action":"run","token":1766019600123,"lease_left_ms":4700}
//
// Durations are rounded down to milliseconds. Unknown members are ignored, so that the versions may differ.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/time.h"
#include "control/leadership/message.h"

namespace outrider::leadership {

inline constexpr Duration kReportInterval = std::chrono::milliseconds(50);
inline constexpr Duration kDefaultStartTimeout = std::chrono::seconds(60);
inline constexpr Duration kDefaultStopTimeout = std::chrono::seconds(10);
// Bounds each duration in a message.
inline constexpr Duration kExecDurationMax = std::chrono::hours(1);
inline constexpr std::size_t kExecMessageBytesMax = 1024;

struct WrapperReport {
    std::uint64_t wrapper = 0;  // random for each wrapper process, never 0
    // The token of the latest kRun that this wrapper has seen; 0: none. It starts at most one program for
    // each token.
    Token token = 0;
    bool running = false;  // false: the program and all its descendants are gone
    bool leaving = false;  // the wrapper got SIGTERM, and starts no program any more
    Duration start_timeout = kDefaultStartTimeout;
    Duration stop_timeout = kDefaultStopTimeout;
    // Has a value if the wrapper runs probes. Only the wrapper then decides that a started program hangs.
    std::optional<bool> ready{};

    bool operator==(const WrapperReport&) const = default;
};

struct WrapperOrder {
    enum class Action : std::uint8_t {
        kRun,   // start the program with `token`, or let it go on
        kStop,  // no program may run: send SIGTERM, and SIGKILL after the stop timeout
    };
    Action action = Action::kStop;
    // The lead that belongs to this wrapper; 0: none.
    Token token = 0;
    // No other program starts within this time, counted from before the report was sent. It extends only the
    // lease of a program that has the same `token`.
    Duration lease_left{};

    bool operator==(const WrapperOrder&) const = default;
};

std::string encode(const WrapperReport& report);
std::string encode(const WrapperOrder& order);
// Both return nothing for malformed input.
std::optional<WrapperReport> decode_report(std::string_view json);
std::optional<WrapperOrder> decode_order(std::string_view json);

}  // namespace outrider::leadership
