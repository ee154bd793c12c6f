#include "base/hex.h"

#include "base/bytes.h"

namespace outrider {

std::string to_hex(std::span<const unsigned char> bytes) {
    std::string out(2 * bytes.size(), '\0');
    char* next = out.data();
    for (const unsigned char byte : bytes) {
        *next++ = kHexLower[byte >> 4];
        *next++ = kHexLower[byte & 15];
    }
    return out;
}

std::string to_hex(std::string_view bytes) {
    return to_hex(std::span(reinterpret_cast<const unsigned char*>(bytes.data()), bytes.size()));
}

std::string percent_encoded(std::string_view text, std::string_view safe) {
    std::string out;
    for (const char c : text) {
        const auto byte = static_cast<unsigned char>(c);
        if (ascii_letter(c) || ascii_digit(c) || safe.find(c) != std::string_view::npos) {
            out += c;
        } else {
            out += {'%', kHexUpper[byte >> 4], kHexUpper[byte & 15]};
        }
    }
    return out;
}

}  // namespace outrider
