#include "base/http2/request_rules.h"

#include <algorithm>

#include <nghttp2/nghttp2.h>

#include "base/byte_scan.h"
#include "base/bytes.h"

namespace outrider::http2 {

namespace {
bool passes(int (*syntax)(const std::uint8_t*, std::size_t), std::string_view text) {
    return syntax(reinterpret_cast<const std::uint8_t*>(text.data()), text.size()) != 0;
}

// Of the control characters, a value may contain only tabs (RFC 9110 section 5.5).
bool has_control_byte(std::string_view value) {
    return has_byte(value, [](auto c) { return (c < 0x20 && c != '\t') || c == 0x7f; });
}

// RFC 3986 section 3.1 has this grammar.
bool is_scheme(std::string_view text) {
    const auto is_letter = [](char c) { return ascii_lower(c) >= 'a' && ascii_lower(c) <= 'z'; };
    return !text.empty() && is_letter(text.front()) && std::all_of(text.begin(), text.end(), [&](char c) {
        return is_letter(c) || ascii_digit(c) || c == '+' || c == '-' || c == '.';
    });
}

bool is_visible_ascii(std::string_view text) {
    return std::all_of(text.begin(), text.end(), [](char c) { return c > ' ' && c <= '~'; });
}

// RFC 9113 section 8.2.2 forbids these fields.
bool is_connection_specific(std::string_view name, std::string_view value) {
    return name == "connection" || name == "keep-alive" || name == "proxy-connection" ||
           name == "transfer-encoding" || name == "upgrade" || (name == "te" && !iequals(value, "trailers"));
}
}  // namespace

// Applies RFC 9113 section 8.2.1. This function runs for every field, so its comparisons are inlined.
[[gnu::flatten]] bool RequestRules::add_field(std::string_view name, std::string_view value) {
    if (name.starts_with(':')) return !pseudo_ended_ && add_pseudo(name, value);
    pseudo_ended_ = true;
    if (!passes(nghttp2_check_header_name, name) || has_control_byte(value)) return false;
    if (name == "host") return add_once(kHost, value) && is_visible_ascii(value);
    if (name == "content-length") {
        if (length_) return false;
        length_ = parse_decimal(value);
        return length_.has_value();
    }
    return !is_connection_specific(name, value);
}

// RFC 9113 section 8.3.1 defines the pseudo-headers of a request.
bool RequestRules::add_pseudo(std::string_view name, std::string_view value) {
    if (name == ":method") {
        is_connect_ = value == "CONNECT";
        is_options_ = value == "OPTIONS";
        return add_once(kMethod, value) && passes(nghttp2_check_method, value);
    }

    if (name == ":scheme") {
        is_http_ = iequals(value, "http") || iequals(value, "https");
        return add_once(kScheme, value) && is_scheme(value);
    }

    if (name == ":path") {
        path_is_absolute_ = value.starts_with('/');
        path_is_asterisk_ = value == "*";
        return add_once(kPath, value) && passes(nghttp2_check_path, value);
    }
    return name == ":authority" && add_once(kAuthority, value) && is_visible_ascii(value);
}

bool RequestRules::add_once(Field field, std::string_view value) {
    if (has(field) || value.empty()) return false;
    seen_ = static_cast<std::uint8_t>(seen_ | field);
    return true;
}

// Returns true if the head has the fields that RFC 9113 sections 8.3.1 and 8.5 require.
bool RequestRules::head_is_complete() const {
    if (is_connect_) return has(kAuthority) && !has(kScheme) && !has(kPath);
    if (!has(kMethod) || !has(kScheme) || !has(kPath) || !(has(kAuthority) || has(kHost))) return false;
    return !is_http_ || path_is_absolute_ || (is_options_ && path_is_asterisk_);
}

// A second block holds the trailers, and must end the stream (RFC 9113 section 8.1).
bool RequestRules::end_block(bool last) {
    pseudo_ended_ = true;
    const bool valid = head_ended_ ? last : head_is_complete();
    head_ended_ = true;
    return valid && (!last || end_request());
}

bool RequestRules::add_data(std::uint64_t bytes) {
    received_ += bytes;
    return !length_ || received_ <= *length_;
}

}  // namespace outrider::http2
