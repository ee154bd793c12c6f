// Describes an endpoint as discovery hands it to the health checker and to the workers.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/tls/options.h"
#include "base/uv/tcp_stream.h"

namespace outrider::proxy {

class EndpointHealth;

// Ends the names under which forwarded requests are counted and logged. No configured name has an '@'.
inline constexpr std::string_view kLeaderSuffix = "@leader";

// An address that can be connected to, with the identity the balancers hash.
struct EndpointAddress {
    std::string id;  // "ip:port"
    uv::SocketAddress address;
    std::shared_ptr<EndpointHealth> health;  // null until HealthChecker::attach()
    std::string host{};                      // as the settings name it
    tls::Options tls{};                      // for every connection to it
    // A server with tls = "public" expects this Host: its name, and its port unless that is 443. For other
    // servers it is empty.
    std::string public_authority{};
    // Requests name this service (base/http/service_field.h). It is empty unless the registry or gossip has
    // supplied the endpoint.
    std::string service{};
};
using EndpointSet = std::shared_ptr<const std::vector<EndpointAddress>>;

}  // namespace outrider::proxy
