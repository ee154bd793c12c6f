// Locates the children of a JSON array or object in its text, which must already be validated. simdjson's DOM
// gives the children's values; this gives their raw text in the same order, for forwarding unchanged.
// (simdjson's on-demand parser has raw text too, but does not validate what it skips, and has no SIMD without
// -march.)
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace outrider {

std::string_view trim_json(std::string_view text);

// Python writes NaN, Infinity and -Infinity into JSON, although RFC 8259 has no such values.
enum class NonFinite : std::uint8_t { kRefused, kAccepted };

// Returns the same structure with values that simdjson accepts. JSON bounds neither numbers nor escapes (RFC
// 8259 sections 6 and 8.2), but simdjson refuses lone surrogates and numbers beyond 64 bits or a double. So
// long digit runs are truncated, and lone surrogates replaced. Malformed text stays malformed. Numbers of up
// to 18 digits and surrogate pairs are unchanged. An accepted non-finite number becomes null.
std::string with_plain_values(std::string_view text, NonFinite non_finite = NonFinite::kRefused);

class JsonSlices {
  public:
    // `container`: trimmed, begins with [ or {.
    explicit JsonSlices(std::string_view container)
        : rest_(container.substr(1)), keyed_(container[0] == '{') {}

    // Returns the next element, or the value of the next member. Call it once per child.
    std::string_view next();
    // Returns the name, in its quotes, of the member whose value next() returned last.
    std::string_view name() const { return name_; }

  private:
    std::string_view take();  // consumes one value of rest_
    void skip_to_value();     // whitespace, commas and colons

    std::string_view rest_;
    std::string_view name_;
    bool keyed_;
};

}  // namespace outrider
