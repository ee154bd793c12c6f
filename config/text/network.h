// Names a set of peers by their addresses: "10.0.0.0/8", "fd00::/8", one address, or "unix:" for the clients
// of a Unix socket.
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
    std::array<std::uint8_t, 16> address{};  // zero beyond the prefix
    std::uint8_t prefix_bits = 0;
    friend bool operator==(const Network&, const Network&) = default;
};

// An address with bits beyond its prefix ("10.1.2.3/8") is an error, because it may trust more than was
// meant.
Result<Network> parse_network(std::string_view text);
std::string to_string(const Network& network);

// Returns loopback and "unix:".
const std::vector<Network>& local_networks();

// `peer` is an address without a port, as the access log shows it. This function does not allocate.
bool any_contains(std::span<const Network> networks, std::string_view peer);

}  // namespace outrider::config
