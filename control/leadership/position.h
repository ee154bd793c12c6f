// An application's position: its last applied write, and the token of the leader that made the write. Pure.
#pragma once

#include <compare>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "control/leadership/message.h"

namespace outrider::leadership {

// A newer leader's writes come after all of an older one's. {} comes before all of them.
struct Position {
    Token token = 0;
    std::uint64_t number = 0;  // the application counts its writes
    friend auto operator<=>(const Position&, const Position&) = default;
};

// A write on top of old data has the newest token, so only its number shows the loss.
inline bool is_behind(Position position, Position earlier) {
    return position.token < earlier.token || position.number < earlier.number;
}

// Summarises the Outrider-Applied fields of the local application.
struct ReportedPositions {
    Position latest{};
    Position highest{};      // since this member's term began
    bool in_checks = false;  // health checks carry them, too
    // Has a value once the application has lost writes in this member's latest term. `highest` then stays.
    std::optional<Position> fell_to{};
};

// Parses "1766019600123.42", as in Outrider-Applied and Outrider-Session. Returns nothing for any other form.
std::optional<Position> parse_position(std::string_view text);
std::string to_text(const Position& position);
// Returns "position 1766019600123.42", or "no position", for messages.
std::string describe(const Position& position);

}  // namespace outrider::leadership
