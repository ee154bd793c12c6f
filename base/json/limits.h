// Checks the size of what a JSON text describes, before a parser builds it. A parsed value takes up to 160
// bytes, and its text as few as 2, so a limit on the text alone does not bound the memory.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string_view>

namespace outrider::json {

struct Limits {
    // Copying, comparing and printing a document are recursive.
    std::size_t depth_max = 128;

    // Counts the elements of all arrays and the members of all objects.
    std::size_t values_max = 500'000;

    // Counts the elements of all arrays.
    std::size_t elements_max = SIZE_MAX;

    // Counts the members of one object. nlohmann::ordered_json searches them for each new member.
    std::size_t members_max = SIZE_MAX;
};

// Takes linear time, and does not validate the text. For a malformed text, the result holds for the part that
// a parser reads before it finds the mistake.
bool is_within(const Limits& limits, std::string_view text);

}  // namespace outrider::json
