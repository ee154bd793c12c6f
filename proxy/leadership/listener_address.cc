#include "proxy/leadership/listener_address.h"

#include "base/address.h"
#include "config/text/syntax.h"

namespace outrider::proxy {
namespace {

bool is_ipv6(const std::string& ip) {
    return ip.find(':') != std::string::npos;
}

}  // namespace

std::string published_host(const std::string& listener, const std::string& node_address) {
    return listener.empty() || config::is_wildcard(listener) ? node_address : listener;
}

std::string advertised_host(const std::string& listener, const std::string& node_address) {
    const bool names_machine = is_ip_literal(node_address) && !config::is_loopback(node_address);
    const bool fits = names_machine && is_ipv6(node_address) == is_ipv6(listener);
    return config::is_wildcard(listener) && fits ? node_address : listener;
}

std::string forwarding_host(const std::string& advertised, const std::string& source,
                            const std::vector<std::string>& resolved) {
    if (!is_ip_literal(advertised)) return source;
    // Do not use another machine's loopback address, which would connect to this machine instead.
    if (config::is_loopback(advertised) && !config::is_loopback(source)) return source;
    if (!config::is_wildcard(advertised)) return advertised;

    if (is_ipv6(source) == is_ipv6(advertised)) return source;
    for (const std::string& ip : resolved) {
        if (is_ipv6(ip) == is_ipv6(advertised)) return ip;
    }
    // An inherited socket on :: may also accept IPv4.
    return source;
}

}  // namespace outrider::proxy
