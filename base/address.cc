#include "base/address.h"

#include <arpa/inet.h>

#include "base/bytes.h"

namespace outrider {
namespace {

// `family` is AF_INET or AF_INET6.
std::optional<in6_addr> ip_bytes(int family, std::string_view text) {
    // inet_pton() would ignore everything after a NUL byte.
    if (text.size() >= INET6_ADDRSTRLEN || text.find('\0') != std::string_view::npos) return std::nullopt;
    char terminated[INET6_ADDRSTRLEN] = "";
    text.copy(terminated, text.size());
    in6_addr bytes{};
    if (::inet_pton(family, terminated, &bytes) != 1) return std::nullopt;
    return bytes;
}

}  // namespace

std::string to_string(const HostPort& address) {
    if (address.host.starts_with(kUnixSocketPrefix)) return address.host;
    const bool ipv6 = address.host.find(':') != std::string::npos;
    return (ipv6 ? "[" + address.host + "]" : address.host) + ":" + std::to_string(address.port);
}

std::optional<AddressParts> split_address(std::string_view text) {
    if (text.find("://") != std::string_view::npos) return std::nullopt;

    if (text.starts_with('[')) {
        const std::size_t end = text.find(']');
        if (end == std::string_view::npos) return std::nullopt;
        AddressParts parts{.host = text.substr(1, end - 1), .bracketed = true};
        text.remove_prefix(end + 1);
        if (text.empty()) return parts;
        if (text.front() != ':') return std::nullopt;
        parts.port = text.substr(1);
        return parts;
    }

    const std::size_t colon = text.find(':');
    if (colon == std::string_view::npos) return AddressParts{.host = text};
    if (colon != text.rfind(':')) return std::nullopt;
    return AddressParts{.host = text.substr(0, colon), .port = text.substr(colon + 1)};
}

std::optional<HostPort> split_host_port(std::string_view text) {
    const auto parts = split_address(text);
    if (!parts || !parts->port) return std::nullopt;
    const auto port = parse_decimal(*parts->port);
    if (!port || *port > UINT16_MAX) return std::nullopt;

    const std::string_view host = parts->host;
    const bool has_colon = host.find(':') != std::string_view::npos;
    if (host.empty() || has_colon != parts->bracketed) return std::nullopt;
    if (host.find_first_of(" \t\r\n/[]") != std::string_view::npos) return std::nullopt;
    return HostPort{std::string(host), static_cast<std::uint16_t>(*port)};
}

bool is_ipv4_literal(std::string_view host) {
    return ip_bytes(AF_INET, host).has_value();
}

bool is_ipv6_literal(std::string_view host) {
    return ip_bytes(AF_INET6, host).has_value();
}

bool is_ip_literal(std::string_view host) {
    return is_ipv4_literal(host) || is_ipv6_literal(host);
}

std::string canonical_ip(std::string_view host) {
    const auto bytes = ip_bytes(AF_INET6, host);
    if (!bytes) return std::string(host);
    char text[INET6_ADDRSTRLEN] = "";
    ::inet_ntop(AF_INET6, &*bytes, text, sizeof text);
    return text;
}

}  // namespace outrider
