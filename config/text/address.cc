// Implements the host and port parsers of syntax.h.
#include "base/address.h"

#include <algorithm>
#include <optional>

#include "base/bytes.h"
#include "config/text/diagnostics.h"
#include "config/text/syntax.h"

namespace outrider::config {
namespace {

constexpr std::size_t kDnsNameMax = 253;  // RFC 1035 section 2.3.4
constexpr std::size_t kDnsLabelMax = 63;
constexpr std::uint64_t kPortMax = 65535;
constexpr std::size_t kPortDigitsMax = 5;

bool is_dns_label(std::string_view label) {
    return !label.empty() && label.size() <= kDnsLabelMax && label.front() != '-' && label.back() != '-' &&
           std::all_of(label.begin(), label.end(),
                       [](char c) { return ascii_letter(c) || ascii_digit(c) || c == '-' || c == '_'; });
}

bool is_dns_name(std::string_view name) {
    if (!name.empty() && name.back() == '.') name.remove_suffix(1);
    if (name.empty() || name.back() == '.' || name.size() > kDnsNameMax) return false;

    std::string_view last;
    while (!name.empty()) {
        last = take_until(name, '.');
        if (!is_dns_label(last)) return false;
    }

    // Reject a numeric top-level domain (RFC 3696 section 2), because a name such as "10.0.0.256" is a
    // mistyped IP address.
    return !std::all_of(last.begin(), last.end(), ascii_digit);
}

bool valid_host(const AddressParts& parts) {
    if (parts.bracketed) return is_ipv6_literal(parts.host);
    return is_ipv4_literal(parts.host) || is_dns_name(parts.host);
}

bool asks_for_tls(std::string_view url) {
    constexpr std::string_view kSchemes[] = {"https://", "grpcs://", "wss://", "tls://", "ssl://"};
    return std::ranges::any_of(
        kSchemes, [&](std::string_view scheme) { return iequals(url.substr(0, scheme.size()), scheme); });
}

enum class Port : std::uint8_t { kOptional, kRequired };

// Returns advice for a user who wrote a URL where an address belongs.
std::string url_hint(std::string_view url, Port port) {
    const std::size_t start = url.find("://") + 3;
    std::string address(url.substr(start, url.find('/', start) - start));
    const auto parts = split_address(address);
    if (port == Port::kRequired && parts && !parts->port) address += asks_for_tls(url) ? ":443" : ":80";

    std::string hint = "; write " + in_quotes(address) + ", without " + in_quotes(url.substr(0, start)) +
                       " and without a path";
    // Mention TLS too. A user who merely removed "https://" would send credentials in plain text.
    if (port == Port::kRequired && asks_for_tls(url))
        hint += "; an address alone means plain text, so a cluster or listener also needs tls = \"public\"";
    return hint;
}

// Returns advice to append to the error about an invalid host, or "" if the mistake is not a common one.
std::string address_hint(std::string_view text, Port port = Port::kOptional) {
    if (text.find("://") != std::string_view::npos) return url_hint(text, port);
    if (!text.empty() && text.find_first_not_of("0123456789") == std::string_view::npos)
        return "; put a host before the port, such as 127.0.0.1:8080";
    return std::count(text.begin(), text.end(), ':') > 1 && !text.starts_with('[')
               ? "; put an IPv6 address in brackets: [::1]:8080"
               : "";
}

constexpr std::size_t kSocketPathMax = 107;  // Linux' sun_path

Result<HostPort> parse_unix_socket(std::string_view text) {
    const std::string_view path = text.substr(kUnixSocketPrefix.size());
    const bool printable =
        std::all_of(path.begin(), path.end(), [](char c) { return c > ' ' && c != '\x7f'; });
    if (!path.starts_with('/') || path.ends_with('/') || path.size() > kSocketPathMax || !printable) {
        return Error{in_quotes(text) + " is not a Unix socket (unix:/path, the path at most " +
                     std::to_string(kSocketPathMax) + " bytes long and without spaces)"};
    }
    return HostPort{std::string(text), 0};
}

Result<HostPort> parse_with_port(std::string_view text, std::uint64_t port_min) {
    const auto parts = split_address(text);
    if (!parts || !valid_host(*parts)) {
        return Error{in_quotes(text) +
                     " is not an address (host:port; the host is an IPv4 address, an "
                     "IPv6 address in brackets or a DNS name" +
                     address_hint(text, Port::kRequired) + ")"};
    }

    const auto port = parts->port ? parse_decimal(*parts->port) : std::nullopt;
    if (!port || *port < port_min || *port > kPortMax || parts->port->size() > kPortDigitsMax) {
        return Error{in_quotes(text) + (parts->port ? " has an invalid port (" : " is missing a port (") +
                     std::to_string(port_min) + " to 65535)"};
    }
    return HostPort{std::string(parts->host), static_cast<std::uint16_t>(*port)};
}

}  // namespace

bool is_unix_socket(std::string_view host) {
    return host.starts_with(kUnixSocketPrefix);
}

Result<std::string> parse_host(std::string_view text) {
    if (is_ipv6_literal(text)) return std::string(text);
    const auto parts = split_address(text);
    if (!parts || parts->port || !valid_host(*parts)) {
        return Error{in_quotes(text) + " is not a host (an IP address or a DNS name, without port" +
                     address_hint(text) + ")"};
    }
    return std::string(parts->host);
}

Result<HostPort> parse_host_port(std::string_view text) {
    return parse_with_port(text, 1);
}

Result<HostPort> parse_host_port_or(std::string_view text, std::uint16_t port) {
    const auto parts = split_address(text);
    if (parts && !parts->port && valid_host(*parts)) return HostPort{std::string(parts->host), port};
    return parse_host_port(text);
}

Result<HostPort> parse_endpoint(std::string_view text) {
    return is_unix_socket(text) ? parse_unix_socket(text) : parse_host_port(text);
}

std::string to_string(const ControlEndpoint& endpoint) {
    return (endpoint.https ? "https://" : "") + to_string(HostPort{endpoint.host, endpoint.port});
}

Result<ControlEndpoint> parse_control_endpoint(std::string_view text) {
    // The message must not quote the text, which may hold a password.
    if (text.find('@') != std::string_view::npos)
        return Error{
            "an endpoint cannot contain a user name or password; authenticate with a client certificate"};

    const bool https = text.starts_with("https://");
    if (https || text.starts_with("http://")) {
        text.remove_prefix(text.find("//") + 2);
        if (text.ends_with('/')) text.remove_suffix(1);
    }

    const Result<HostPort> address = parse_host_port(text);
    if (!address) return address.error();
    return ControlEndpoint{*address, https};
}

Result<HostPort> parse_listen_or_unix(std::string_view text) {
    return is_unix_socket(text) ? parse_unix_socket(text) : parse_listen(text);
}

Result<HostPort> parse_listen(std::string_view text) {
    if ((text.starts_with(':') && !text.starts_with("::")) || text.starts_with("*:")) {
        return Error{in_quotes(text) + " is missing the address to listen on (0.0.0.0" +
                     std::string(text.substr(text.find(':'))) + " listens on every IPv4 address)"};
    }

    Result<HostPort> address = parse_with_port(text, 0);
    if (!address) return address;
    if (!is_ip_literal(address->host) && address->host != "localhost") {
        return Error{in_quotes(text) +
                     " must be an IP address or localhost: host names are not resolved for listening"};
    }
    return address;
}

Result<std::string> parse_authority(std::string_view text) {
    const auto parts = split_address(text);
    const auto port = parts && parts->port ? parse_decimal(*parts->port) : std::uint64_t{1};
    if (!parts || !valid_host(*parts) || !port || *port < 1 || *port > kPortMax) {
        return Error{in_quotes(text) + " is not a host or host:port" + address_hint(text) +
                     (asks_for_tls(text) ? "; a redirect also needs scheme = \"https\"" : "")};
    }
    return std::string(text);
}

Result<std::string> parse_host_pattern(std::string_view text) {
    if (text == "*") return Error{"'*' is not a host; omit this setting to match every host"};

    const std::string_view suffix = text.starts_with("*.") ? text.substr(2) : text;
    const bool wildcard = suffix.size() != text.size();
    const auto parts = split_address(suffix);
    if (parts && parts->port && valid_host(*parts)) {
        return Error{in_quotes(text) +
                     " must not include a port; matching ignores the port in the Host header"};
    }
    if (!parts || parts->port || !valid_host(*parts) || (wildcard && !is_dns_name(parts->host)) ||
        text.back() == '.') {
        return Error{in_quotes(text) +
                     " is not a valid host pattern (pay.example, or *.example.com for every subdomain" +
                     address_hint(text) + ")"};
    }
    return to_lower(text);
}

}  // namespace outrider::config
