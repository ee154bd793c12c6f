// Finds the IP address at which other members reach a sidecar's guarded listener. Pure.
//
// A listener on one address is reached there. A listener on 0.0.0.0 or :: is reached at any address of that
// family that its machine has.
#pragma once

#include <string>
#include <vector>

namespace outrider::proxy {

// Returns the host that a sidecar writes to the quorum. `listener` is the IP address of its guarded listener,
// or empty if it has none.
std::string published_host(const std::string& listener, const std::string& node_address);

// Returns the host that a sidecar sends to the members that vote. The result is 0.0.0.0 or :: if `[node]
// address` names no better one.
std::string advertised_host(const std::string& listener, const std::string& node_address);

// Returns the host to which a member forwards. `source` is where the other member's datagrams come from, and
// `resolved` holds the IP addresses of its entry in `members`.
std::string forwarding_host(const std::string& advertised, const std::string& source,
                            const std::vector<std::string>& resolved);

}  // namespace outrider::proxy
