#include "base/bytes.h"

#include <charconv>

#include "base/hex.h"

namespace outrider {

std::size_t utf8_sequence(std::string_view s) {
    const auto at = [&](std::size_t i) { return static_cast<unsigned char>(s[i]); };
    const auto is_continuation = [&](std::size_t i) { return i < s.size() && (at(i) & 0xC0) == 0x80; };
    if (s.empty()) return 0;

    const unsigned char lead = at(0);
    if (lead < 0x80) return 1;
    if (lead >= 0xC2 && lead <= 0xDF) return is_continuation(1) ? 2 : 0;
    if (lead >= 0xE0 && lead <= 0xEF) {
        if (!is_continuation(1) || !is_continuation(2)) return 0;
        if (lead == 0xE0 && at(1) < 0xA0) return 0;  // overlong
        if (lead == 0xED && at(1) > 0x9F) return 0;  // a surrogate
        return 3;
    }
    if (lead >= 0xF0 && lead <= 0xF4) {
        if (!is_continuation(1) || !is_continuation(2) || !is_continuation(3)) return 0;
        if (lead == 0xF0 && at(1) < 0x90) return 0;  // overlong
        if (lead == 0xF4 && at(1) > 0x8F) return 0;  // above U+10FFFF
        return 4;
    }
    return 0;
}

std::optional<std::uint64_t> parse_decimal(std::string_view s) {
    std::uint64_t value = 0;
    const auto [end, error] = std::from_chars(s.data(), s.data() + s.size(), value);
    if (error != std::errc() || end != s.data() + s.size() || value > INT64_MAX) return std::nullopt;
    return value;
}

std::string to_lower(std::string_view s) {
    std::string out(s);
    for (char& c : out)
        c = ascii_lower(c);
    return out;
}

std::string joined(const std::vector<std::string>& parts, std::string_view separator) {
    std::string out;
    for (std::size_t i = 0; i < parts.size(); ++i)
        out.append(i == 0 ? std::string_view() : separator).append(parts[i]);
    return out;
}

std::string count_of(std::uint64_t n, const std::string& noun) {
    return std::to_string(n) + " " + noun + (n == 1 ? "" : "s");
}

void append_json_escaped(std::string& out, std::string_view s) {
    while (!s.empty()) {
        const auto c = static_cast<unsigned char>(s.front());
        if (c == '"' || c == '\\') {
            out += '\\';
            out += s.front();
        } else if (c < 0x20 || c == 0x7F) {
            out += "\\u00";
            out += kHexLower[c >> 4];
            out += kHexLower[c & 15];
        } else if (c < 0x80) {
            out += s.front();
        } else if (const std::size_t n = utf8_sequence(s); n != 0) {
            out.append(s.substr(0, n));
            s.remove_prefix(n);
            continue;
        } else {
            out += "\\ufffd";
        }
        s.remove_prefix(1);
    }
}

std::string json_escaped(std::string_view s) {
    std::string out;
    append_json_escaped(out, s);
    return out;
}

std::optional<std::string> percent_decoded(std::string_view s) {
    const auto hex_value = [](char c) {
        if (ascii_digit(c)) return c - '0';
        const char lower = ascii_lower(c);
        return lower >= 'a' && lower <= 'f' ? lower - 'a' + 10 : -1;
    };
    std::string out;
    for (std::size_t i = 0; i < s.size(); ++i) {
        if (s[i] != '%') {
            out += s[i];
            continue;
        }
        if (i + 2 >= s.size()) return std::nullopt;
        const int high = hex_value(s[i + 1]);
        const int low = hex_value(s[i + 2]);
        if (high < 0 || low < 0) return std::nullopt;
        out += static_cast<char>(high * 16 + low);
        i += 2;
    }
    return out;
}

}  // namespace outrider
