// Reads the values that JSON pointers (RFC 6901) name in a request's body, for an idempotency key. Pure.
//
// The body is one JSON text, whatever its content type says. It may also be a form whose field `payload`
// holds the JSON, as GitHub and Slack send it. A compressed body is not read: its sender is not yet
// authenticated, and could make a few bytes expand to the largest size.
//
// Invariants:
//   * A value is found only in a body that is valid JSON as a whole, nested at most 1,024 levels deep.
//   * Names are compared, and strings returned, without their escapes. A number is returned as it is spelt,
//     so no two integers are rounded to one key.
//   * A value is never found if a name on its path is repeated, because parsers disagree on which member
//     counts (RFC 8259 section 4).
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace outrider {

struct BodyValue {
    enum class Kind : std::uint8_t {
        kFound,
        kAbsent,      // also null
        kUnreadable,  // the request has no key
        kMalformed,   // the request is refused
    };
    Kind kind = Kind::kAbsent;
    // This is the value if it was found. Otherwise it is a predicate that says why not: "is absent".
    std::string text;
    friend bool operator==(const BodyValue&, const BodyValue&) = default;
};

struct EncodedBody {
    std::string_view bytes;
    std::string_view content_type{};
    std::string_view content_encoding{};
};

// Returns one value for each pointer. Each pointer must be valid and not empty.
std::vector<BodyValue> read_body_values(const EncodedBody& body, std::span<const std::string_view> pointers);

// Estimates the bytes that read_body_values() uses until it returns. Many small values take the most.
std::size_t memory_to_read(std::string_view body);

// Decodes a name or a value of a form or a query. Invalid escapes stay as they are.
std::string form_decoded(std::string_view text);
// Returns the decoded value of the one field `name` in a form or a query.
BodyValue form_value(std::string_view form, std::string_view name);

}  // namespace outrider
