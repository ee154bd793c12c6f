#include "base/json/slices.h"

#include <algorithm>

#include "base/byte_scan.h"
#include "base/bytes.h"

namespace outrider {
namespace {

bool is_json_space(char c) {
    return c == ' ' || c == '\t' || c == '\r' || c == '\n';
}

// Returns the offset just past the string that `text` begins with.
std::size_t string_end(std::string_view text) {
    // Each further round begins after a backslash and the byte that it escapes.
    for (std::size_t at = 1;; at += 2) {
        at = find_byte(text, [](auto c) { return c == '"' || c == '\\'; }, at);
        if (at == text.size()) return at;
        if (text[at] == '"') return at + 1;
    }
}

// Returns the offset just past the value that `text` begins with.
std::size_t value_end(std::string_view text) {
    if (text.empty()) return 0;
    if (text[0] == '"') return string_end(text);
    if (text[0] != '[' && text[0] != '{')
        return find_byte(text, [](auto c) { return c <= ' ' || c == ',' || c == ']' || c == '}'; });

    // Setting bit 5 turns a square bracket into a brace.
    const auto is_bracket = [](auto c) { return (c | 0x20) == '{' || (c | 0x20) == '}'; };
    std::ptrdiff_t depth = 0;
    const UnquotedScan scan = scan_unquoted(text, '"', is_bracket, [&](std::size_t at) {
        depth += (text[at] | 0x20) == '{' ? 1 : -1;
        return depth != 0;
    });
    return std::min(scan.stop + 1, text.size());
}

constexpr std::size_t kEscapeSize = 6;  // of "\ud83d"

// Returns whether `text` begins with an escape \uDxxx in which the digit after the D is one of `digits`. That
// digit is between 8 and b in a high surrogate, and between c and f in a low one.
bool starts_with_surrogate(std::string_view text, std::string_view digits) {
    return text.size() >= kEscapeSize && text[0] == '\\' && text[1] == 'u' && ascii_lower(text[2]) == 'd' &&
           digits.find(ascii_lower(text[3])) != std::string_view::npos &&
           text.substr(4, 2).find_first_not_of("0123456789abcdefABCDEF") == std::string_view::npos;
}

// Appends a JSON string, with U+FFFD in place of each lone surrogate.
void add_plain_string(std::string& out, std::string_view text) {
    while (!text.empty()) {
        std::size_t size = text[0] == '\\' ? 2 : 1;
        if (starts_with_surrogate(text, "89ab") && starts_with_surrogate(text.substr(kEscapeSize), "cdef")) {
            size = 2 * kEscapeSize;
        } else if (starts_with_surrogate(text, "89abcdef")) {
            out += "\\ufffd";
            text.remove_prefix(kEscapeSize);
            continue;
        }
        out += text.substr(0, size);
        text.remove_prefix(std::min(size, text.size()));
    }
}

// Returns the size of the non-finite number that the text begins with, or 0.
std::size_t non_finite_size(std::string_view text) {
    for (const std::string_view word : {"NaN", "Infinity", "-Infinity"}) {
        if (text.starts_with(word)) return word.size();
    }
    return 0;
}

}  // namespace

std::string with_plain_values(std::string_view text, NonFinite non_finite) {
    constexpr std::size_t kDigitsMax = 18;
    constexpr std::size_t kExponentDigitsMax = 2;
    std::string out;
    out.reserve(text.size());
    std::size_t digits = 0;  // length of current digit run
    bool exponent = false;
    while (!text.empty()) {
        const char c = text[0];
        const std::size_t word = non_finite == NonFinite::kAccepted ? non_finite_size(text) : 0;
        const std::size_t size = c == '"' ? string_end(text) : std::max<std::size_t>(word, 1);
        if (word != 0) {
            out += "null";
        } else if (c == '"') {
            add_plain_string(out, text.substr(0, size));
        } else if (!ascii_digit(c) || digits < (exponent ? kExponentDigitsMax : kDigitsMax)) {
            out += c;
        }
        digits = ascii_digit(c) ? digits + 1 : 0;
        exponent = c == 'e' || c == 'E' || (exponent && (ascii_digit(c) || c == '-' || c == '+'));
        text.remove_prefix(size);
    }
    return out;
}

std::string_view trim_json(std::string_view text) {
    while (!text.empty() && is_json_space(text.front()))
        text.remove_prefix(1);
    while (!text.empty() && is_json_space(text.back()))
        text.remove_suffix(1);
    return text;
}

void JsonSlices::skip_to_value() {
    while (!rest_.empty() && (is_json_space(rest_.front()) || rest_.front() == ',' || rest_.front() == ':'))
        rest_.remove_prefix(1);
}

std::string_view JsonSlices::take() {
    skip_to_value();
    const std::string_view value = rest_.data() == known_.data() ? known_ : rest_.substr(0, value_end(rest_));
    rest_.remove_prefix(value.size());
    return value;
}

std::string_view JsonSlices::next() {
    if (is_object_) name_ = take();
    return take();
}

}  // namespace outrider
