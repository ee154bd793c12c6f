#include "control/page/local_client.h"

#include <algorithm>

#include "base/bytes.h"

namespace outrider::page {

namespace {

// Istio's sidecar forwards connections from other pods with this loopback address as their source. It does
// not always add a forwarding header, so only the address shows that the client is remote.
constexpr std::string_view kIstioInbound = "127.0.0.6";

constexpr std::string_view kProxyFields[] = {
    "Via", "Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP"};

// Checks every character, so that a host name such as 127.0.0.1.example.org is not mistaken for an address.
bool is_loopback_ipv4(std::string_view text) {
    return text.starts_with("127.") && text.find_first_not_of("0123456789.") == std::string_view::npos;
}

// An empty authority is also accepted. Only HTTP/1.0 allows one, and browsers do not use HTTP/1.0.
bool names_loopback(std::string_view authority) {
    const std::size_t colon = authority.find_last_not_of("0123456789");
    const bool has_port = colon != std::string_view::npos && authority[colon] == ':';
    const std::string_view host = has_port ? authority.substr(0, colon) : authority;
    return authority.empty() || iequals(host, "localhost") || host == "[::1]" || is_loopback_ipv4(host);
}

}  // namespace

std::string_view local_client_refusal(std::string_view peer_ip, std::string_view authority,
                                      std::span<const NamedField> fields) {
    const bool local = peer_ip == "::1" || peer_ip == "unix:" || is_loopback_ipv4(peer_ip);
    if (!local || peer_ip == kIstioInbound)
        return "the fleet is shown only to clients on loopback; use kubectl port-forward, ssh -L, or "
               "outrider ctl fleet";

    bool own_name = names_loopback(authority);
    for (const NamedField& field : fields) {
        const auto is_named = [&](std::string_view name) { return iequals(field.first, name); };
        if (std::ranges::any_of(kProxyFields, is_named))
            return "the fleet is not shown through a proxy; use kubectl port-forward, ssh -L, or outrider "
                   "ctl fleet";
        if (is_named("Origin")) return "the fleet is not shown to other web pages";
        if (is_named("Host")) own_name = own_name && names_loopback(field.second);
    }
    return own_name ? ""
                    : "open this page as localhost, 127.0.0.1 or [::1]; other names are rejected to prevent "
                      "DNS rebinding";
}

}  // namespace outrider::page
