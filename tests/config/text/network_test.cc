// Tests which peer addresses belong to a network.
#include "config/text/network.h"

#include <gtest/gtest.h>

namespace outrider::config::network_test {
namespace {

TEST(Networks, HoldExactlyTheAddressesOfTheirPrefix) {
    const struct {
        const char* network;
        const char* inside;
        const char* outside;
    } cases[] = {{"10.0.0.0/8", "10.255.255.255", "11.0.0.0"},
                 {"172.16.0.0/12", "172.31.0.1", "172.32.0.1"},
                 {"192.0.2.7", "192.0.2.7", "192.0.2.6"},
                 {"0.0.0.0/0", "203.0.113.1", "::1"},
                 {"0.0.0.0/0", "0.0.0.0", "unix:"},
                 {"::/0", "::1", "127.0.0.1"},
                 {"fc00::/7", "fd12::1", "fe00::1"},
                 {"::1", "::1", ""},
                 {"unix:", "unix:", "127.0.0.1"}};
    for (const auto& one : cases) {
        const Network networks[] = {*parse_network(one.network)};
        EXPECT_TRUE(any_contains(networks, one.inside)) << one.network;
        EXPECT_FALSE(any_contains(networks, one.outside)) << one.network;
        EXPECT_EQ(*parse_network(to_string(networks[0])), networks[0]);
    }
}

}  // namespace
}  // namespace outrider::config::network_test
