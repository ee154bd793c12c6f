// Finds where the children of a JSON array or object lie in its text. For text that a parser has found valid: simdjson's DOM
// says what the children are, in the same order, and this says where, so that they can be passed on as they were written.
// (Its on-demand parser gives raw text too, but does not validate what it skips, and without -march it has no SIMD.)
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace outrider::policy {

std::string_view trim_json(std::string_view text);

// The same structure with values that simdjson takes. JSON bounds neither numbers nor escapes (RFC 8259 sections 6 and 8.2); simdjson
// refuses numbers beyond 64 bits and a double, and escapes of half a character. So long runs of digits are cut, and such halves
// replaced. Malformed text stays malformed. A number of up to 18 digits and a whole character stay as they are.
std::string with_plain_values(std::string_view text);

class JsonSlices {
  public:
    // `container`: trimmed, begins with [ or {.
    explicit JsonSlices(std::string_view container)
        : rest_(container.substr(1)), keyed_(container[0] == '{') {}

    // The next element, or the value of the next member. To be called as often as there are children.
    std::string_view next();

  private:
    std::string_view take();  // one value from the front of rest_
    void skip_to_value();     // whitespace, commas and colons

    std::string_view rest_;
    bool keyed_;
};

}  // namespace outrider::policy
