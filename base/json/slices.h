// Finds the raw text of each child of a JSON array or object, so that a child can be forwarded unchanged. The
// children come in the same order as their parsed values in simdjson's DOM.
//
// simdjson's on-demand parser also provides raw text, but it does not validate what it skips, and has no SIMD
// without -march.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace outrider {

// Strips JSON's whitespace from both ends.
std::string_view trim_json(std::string_view text);

// Python writes NaN, Infinity and -Infinity into JSON, although RFC 8259 has no such values.
enum class NonFinite : std::uint8_t { kRefused, kAccepted };

// Returns `text` with the same structure, but only with values that simdjson accepts. Malformed
// text stays malformed.
//
// JSON allows lone surrogates and numbers of any size (RFC 8259 sections 6 and 8.2), but simdjson refuses
// them. So these values change:
//   * a run of digits is cut to 18 digits, or to 2 in an exponent
//   * a lone surrogate becomes U+FFFD
//   * with NonFinite::kAccepted, a non-finite number becomes null
std::string with_plain_values(std::string_view text, NonFinite non_finite = NonFinite::kRefused);

class JsonSlices {
  public:
    // `container` must be valid JSON that begins with '[' or '{'. All returned views point into that text.
    // `known` may be a value in it that was sliced before. If that is a child, it is not searched again.
    explicit JsonSlices(std::string_view container, std::string_view known = {})
        : rest_(container.substr(1)), known_(known), is_object_(container[0] == '{') {}

    // Returns the next element, or the value of the next member. Call it once per child.
    std::string_view next();

    // Returns the name, in its quotes, of the member whose value next() returned last.
    std::string_view name() const { return name_; }

  private:
    // Removes one name or value from rest_, and returns it.
    std::string_view take();

    // Skips whitespace, commas and colons.
    void skip_to_value();

    std::string_view rest_;
    std::string_view known_;
    std::string_view name_;
    bool is_object_;
};

}  // namespace outrider
