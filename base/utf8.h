// Measures and cuts UTF-8 text. A "character" is a code point. These functions accept any bytes, and do not
// validate them; utf8_sequence() in base/bytes.h does.
#pragma once

#include <algorithm>
#include <cstddef>
#include <string_view>

namespace outrider {

// Each byte after the first of a character has the form 10xxxxxx.
constexpr bool is_utf8_continuation(char byte) {
    return (static_cast<unsigned char>(byte) & 0xC0) == 0x80;
}

// Counts the characters, which approximates the width in a terminal.
inline std::size_t utf8_length(std::string_view text) {
    return text.size() - static_cast<std::size_t>(std::ranges::count_if(text, is_utf8_continuation));
}

// Returns the longest prefix of whole characters that has at most `bytes_max` bytes.
inline std::string_view utf8_cut_to_bytes(std::string_view text, std::size_t bytes_max) {
    while (bytes_max > 0 && bytes_max < text.size() && is_utf8_continuation(text[bytes_max]))
        --bytes_max;
    return text.substr(0, bytes_max);
}

// Returns the longest prefix that has at most `length_max` characters.
inline std::string_view utf8_cut_to_length(std::string_view text, std::size_t length_max) {
    std::size_t length = 0;
    for (std::size_t end = 0; end < text.size(); ++end) {
        if (!is_utf8_continuation(text[end])) ++length;
        if (length > length_max) return text.substr(0, end);
    }
    return text;
}

}  // namespace outrider
