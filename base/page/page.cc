#include "base/page/page.h"

#include <algorithm>

#include <fmt/format.h>

#include "base/bytes.h"

namespace outrider::page {

namespace {

// The last two ranges are U+202A to U+202E and U+2066 to U+2069, which let one name look like another.
bool is_misleading(std::string_view character) {
    const auto byte = [&](std::size_t i) { return static_cast<unsigned char>(character[i]); };
    if (character.size() == 1)
        return (byte(0) < 0x20 && byte(0) != '\n' && byte(0) != '\t') || byte(0) == 0x7F;
    if (character.size() == 2) return byte(0) == 0xC2 && byte(1) < 0xA0;
    return byte(0) == 0xE2 && ((byte(1) == 0x80 && byte(2) >= 0xAA && byte(2) <= 0xAE) ||
                               (byte(1) == 0x81 && byte(2) >= 0xA6 && byte(2) <= 0xA9));
}

std::string_view html_of(std::string_view character) {
    if (character.empty() || is_misleading(character)) return "\uFFFD";
    switch (character.front()) {
        case '<':
            return "&lt;";
        case '>':
            return "&gt;";
        case '&':
            return "&amp;";
        case '"':
            return "&quot;";
        case '\'':
            return "&#39;";
        default:
            return character;
    }
}

}  // namespace

std::string escaped(std::string_view text, std::size_t bytes_max) {
    std::string out;
    for (std::size_t at = 0; at < text.size();) {
        const std::size_t size = utf8_sequence(text.substr(at));
        const std::size_t end = at + std::max<std::size_t>(size, 1);
        if (end > bytes_max) return out + "…";
        out += html_of(text.substr(at, size));
        at = end;
    }
    return out;
}

Document make_document(std::string_view title, std::string_view body, std::string_view script,
                       std::string_view nonce) {
    constexpr std::string_view kFrame = R"(<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<title>{1}</title>
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<link rel="icon" href="data:,">
<style nonce="{0}">
{2}</style>
</head>
<body>
<div class="page">
{3}
</div>
<script nonce="{0}">
{4}{5}</script>
</body>
</html>
)";
    return {fmt::format(kFrame, nonce, escaped(title), kStyle, body, kCommonScript, script),
            fmt::format("default-src 'none'; connect-src 'self'; img-src data:; script-src 'nonce-{0}'; "
                        "style-src 'nonce-{0}'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
                        nonce)};
}

}  // namespace outrider::page
