// Parses and matches the networks in a listener's trust_forwarded and pass_forwarded. A network is a CIDR
// range ("10.0.0.0/8", "fd00::/8"), one address, or "unix:" for the clients of a Unix socket.
#pragma once

#include <array>
#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"

namespace outrider::config {

struct Network {
    enum class Family : std::uint8_t { kIpv4, kIpv6, kUnix };
    Family family = Family::kIpv4;

    // The bytes are in network order, and IPv4 uses the first four. All bits beyond the prefix are zero.
    std::array<std::uint8_t, 16> address{};

    std::uint8_t prefix_bits = 0;
    friend bool operator==(const Network&, const Network&) = default;
};

// Fails if `text` has none of the forms above. An address with bits beyond its prefix ("10.1.2.3/8") also
// fails, because the range may be wider than the user meant.
Result<Network> parse_network(std::string_view text);

std::string to_string(const Network& network);

// Returns 127.0.0.0/8, ::1 and "unix:".
const std::vector<Network>& local_networks();

// Returns whether `peer` is in one of the networks. `peer` is an IP address without port or brackets, or
// "unix:"; any other text yields false. This function does not allocate.
bool any_contains(std::span<const Network> networks, std::string_view peer);

}  // namespace outrider::config
