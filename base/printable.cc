#include "base/printable.h"

#include <algorithm>

#include <fmt/format.h>

#include "base/bytes.h"

namespace outrider {
namespace {

struct Character {
    std::string_view bytes;  // one byte, if invalid
    std::uint32_t code = 0;
    bool safe = false;
};

// Returns true for a character that changes how text is displayed: a C0 or C1 control character, which
// terminals obey; a character with Unicode's Bidi_Control property; or a Unicode line or paragraph separator.
bool controls_display(std::uint32_t code) {
    return code < 0x20 || (code >= 0x7f && code <= 0x9f) || code == 0x61c || code == 0x200e ||
           code == 0x200f || (code >= 0x2028 && code <= 0x202e) || (code >= 0x2066 && code <= 0x2069);
}

// Removes and decodes the first character of `text`, which must not be empty.
Character take_character(std::string_view& text) {
    std::uint32_t code = static_cast<unsigned char>(text.front());
    const std::size_t size = code < 0x80 ? 1 : utf8_sequence(text);
    if (size > 1) code &= 0x7fU >> size;
    for (std::size_t i = 1; i < size; ++i)
        code = code << 6 | (static_cast<unsigned char>(text[i]) & 0x3fU);
    const Character out{.bytes = text.substr(0, std::max<std::size_t>(size, 1)),
                        .code = code,
                        .safe = size != 0 && !controls_display(code)};
    text.remove_prefix(out.bytes.size());
    return out;
}

void append_printable(std::string& out, const Character& character) {
    if (character.safe) {
        out += character.bytes;
        return;
    }
    for (const char byte : character.bytes)
        out += fmt::format("\\x{:02x}", static_cast<unsigned char>(byte));
}

}  // namespace

std::string printable_text(std::string_view bytes, std::size_t bytes_max) {
    const auto is_printable_ascii = [](char byte) { return byte >= ' ' && byte <= '~'; };
    if (bytes.size() <= bytes_max && std::ranges::all_of(bytes, is_printable_ascii))
        return std::string(bytes);

    std::string out;
    while (!bytes.empty()) {
        const std::size_t before = out.size();
        append_printable(out, take_character(bytes));
        if (out.size() > bytes_max) return out.substr(0, before) + "...";
    }
    return out;
}

std::string printable_lines(std::string_view bytes) {
    std::string out;
    while (!bytes.empty()) {
        Character character = take_character(bytes);
        character.safe |= character.code == '\n' || character.code == '\t' ||
                          (character.code == '\r' && bytes.starts_with('\n'));
        append_printable(out, character);
    }
    return out;
}

std::string printable_json(std::string_view json) {
    std::string out;
    out.reserve(json.size());
    while (!json.empty()) {
        const Character character = take_character(json);
        // Valid JSON has a byte below 0x20 only as whitespace between its tokens.
        if (character.safe || character.code < 0x20) {
            out += character.bytes;
        } else {
            out += fmt::format("\\u{:04x}", character.code);
        }
    }
    return out;
}

}  // namespace outrider
