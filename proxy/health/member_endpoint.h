// Describes how a sidecar reaches the guarded listener of a member of its leadership group.
#pragma once

#include <optional>

#include "base/tls/options.h"
#include "config/text/syntax.h"
#include "proxy/health/endpoint_address.h"

namespace outrider::proxy {

struct MemberEndpoint {
    config::HostPort address;

    // Connections without certificates use TLS with this key, or else plain text.
    std::optional<tls::PresharedKey> key{};

    // Returns the endpoint for connections without certificates, or nullopt if the host is not an IP address.
    std::optional<EndpointAddress> to_endpoint() const {
        const Result<uv::SocketAddress> parsed = uv::SocketAddress::parse(address.host, address.port);
        if (!parsed || parsed->is_unix()) return std::nullopt;
        EndpointAddress out{.id = config::to_string(address), .address = *parsed, .health = nullptr};
        if (key) out.tls = {.mode = tls::Mode::kSecret, .keys = {*key}};
        out.is_sidecar = true;
        return out;
    }

    friend bool operator==(const MemberEndpoint&, const MemberEndpoint&) = default;
};

}  // namespace outrider::proxy
