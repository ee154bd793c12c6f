// Splits and writes "host:port" (RFC 3986 section 3.2), and recognizes IP addresses. No function resolves a
// name. The parsers for settings, which also explain their errors, are in config/text/syntax.h.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace outrider {

// Holds a numeric or named host with a port. IPv6 hosts are written "[::1]:8080" and stored without brackets.
// For a Unix socket the host is "unix:/path" and the port is 0.
struct HostPort {
    std::string host;
    std::uint16_t port = 0;
    friend bool operator==(const HostPort&, const HostPort&) = default;
};
std::string to_string(const HostPort& address);

inline constexpr std::string_view kUnixSocketPrefix = "unix:";

// The views point into the text that was split.
struct AddressParts {
    std::string_view host;                   // without brackets
    std::optional<std::string_view> port{};  // as written
    bool bracketed = false;
};

// Splits "host[:port]", and checks neither part. Returns nullopt for unpaired brackets, an IPv6 address
// without brackets, or a URL.
std::optional<AddressParts> split_address(std::string_view text);

// Splits "host:port". The port may be 0. The host must not be empty or contain white space or a slash, and
// must be in brackets exactly if it contains a colon.
std::optional<HostPort> split_host_port(std::string_view text);

// These three accept only the bare address, without brackets, a port or a zone.
bool is_ipv4_literal(std::string_view host);
bool is_ipv6_literal(std::string_view host);
bool is_ip_literal(std::string_view host);

// Gives all spellings of an IPv6 address the same text, such as "::1" for "0:0::1". Returns any other host
// unchanged; an IPv4 address has only one spelling.
std::string canonical_ip(std::string_view host);

}  // namespace outrider
