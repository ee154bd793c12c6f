// Extracts values from a request body by JSON pointer (RFC 6901), to build an idempotency key. Pure.
//
// The body is parsed as one JSON document, regardless of its content type. It may also be a form whose field
// `payload` holds the JSON, as GitHub and Slack send it. A compressed body is not read: its sender is not yet
// authenticated, and could send a decompression bomb.
//
// Invariants:
//   * A value is found only in a body that is valid JSON as a whole, nested at most 1,024 levels deep.
//   * Names are compared, and strings returned, without their escapes. A number is returned as it is spelled,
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

// Holds the result of looking for one value.
struct BodyValue {
    enum class Kind : std::uint8_t {
        kFound,
        // The value is missing, or is JSON's null.
        kAbsent,
        // The body cannot be parsed, or the value is neither a string nor a number. The request has no key.
        kUnreadable,
        // The value is ambiguous, for example because its name is repeated. The request is refused.
        kMalformed,
    };
    Kind kind = Kind::kAbsent;

    // With kFound, this is the value. Otherwise it is the reason as the end of a sentence, such
    // as "is absent".
    std::string text;

    // With kUnreadable, this says that the body may be valid, but is nested too deeply.
    bool is_too_deep = false;

    friend bool operator==(const BodyValue&, const BodyValue&) = default;
};

// Refers to a request's body as it was received, and to the two headers that describe the body.
struct EncodedBody {
    std::string_view bytes;
    std::string_view content_type{};
    std::string_view content_encoding{};

    bool compressed() const;
};

// Returns one result for each pointer, in the same order. Each pointer must be valid and not empty.
std::vector<BodyValue> read_body_values(const EncodedBody& body, std::span<const std::string_view> pointers);

// Estimates how many bytes read_body_values() needs while it runs, so that the caller can reserve them. A
// body with many small values needs the most.
std::size_t memory_to_read(std::string_view body);

// Decodes a name or a value of a form or a query: '+' becomes a space, and %XX a byte. If any escape is
// invalid, all escapes stay as they are.
std::string form_decoded(std::string_view text);

// Returns the decoded value of the field `name` in a form or a query. The result is kAbsent if the field is
// missing, and kMalformed if it is repeated.
BodyValue form_value(std::string_view form, std::string_view name);

}  // namespace outrider
