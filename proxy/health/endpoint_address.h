// Describes an endpoint as discovery hands it to the health checker and to the workers.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/time.h"
#include "base/tls/options.h"
#include "base/uv/tcp_stream.h"

namespace outrider::proxy {

class EndpointHealth;
class NameAnswers;

// The generated routes and clusters that forward requests to a leader have this suffix in their names. No
// configured name has an '@'.
inline constexpr std::string_view kLeaderSuffix = "@leader";

struct EndpointAddress {
    // The id is "ip:port", but see endpoint_id.h. The balancers hash it, and logs and metrics show it.
    std::string id;

    uv::SocketAddress address;
    std::shared_ptr<EndpointHealth> health;  // null until HealthChecker::attach()
    std::string host{};                      // the configured name
    tls::Options tls{};

    // With tls = "public", the server expects this Host header: its name, and its port unless that is 443.
    // The string is empty for other servers.
    std::string public_authority{};

    // Each request names this service, so that another service at the address can refuse it
    // (base/http/service_field.h). The string is empty unless the endpoint comes from the registry or gossip.
    std::string service{};

    // If the endpoint's DNS name has ceased to exist, this is the time of its last good answer. Another
    // service may have the address by now, so only connections from before that time are used.
    std::optional<Instant> last_listed{};

    // True if the address is that of a sidecar: a member of a leadership group, or a replica of `service`. A
    // success without a confirmation (base/http/service_field.h) then comes from another server.
    bool is_sidecar = false;

    // Is set for a private address from DNS, which another container may get at any time.
    std::shared_ptr<NameAnswers> name{};
};

// Holds all endpoints of a cluster. A set never changes, so threads share it without a lock.
using EndpointSet = std::shared_ptr<const std::vector<EndpointAddress>>;

}  // namespace outrider::proxy
