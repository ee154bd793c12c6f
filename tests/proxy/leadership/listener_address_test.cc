#include "proxy/leadership/listener_address.h"

#include <gtest/gtest.h>

namespace outrider::proxy::listener_address_test {
namespace {

TEST(ListenerAddress, AListenerOnOneAddressIsReachedThere) {
    EXPECT_EQ(published_host("10.0.0.2", "10.0.0.1"), "10.0.0.2");
    EXPECT_EQ(advertised_host("10.0.0.2", "10.0.0.1"), "10.0.0.2");
    EXPECT_EQ(forwarding_host("10.0.0.2", "10.0.0.1", {"10.0.0.3"}), "10.0.0.2");
    EXPECT_EQ(forwarding_host("fd00::2", "10.0.0.1", {}), "fd00::2");
    EXPECT_EQ(forwarding_host("127.0.0.2", "127.0.0.1", {}), "127.0.0.2");
}

TEST(ListenerAddress, AListenerOnAllAddressesPrefersTheNodesAddressOfItsFamily) {
    EXPECT_EQ(published_host("0.0.0.0", "10.0.0.1"), "10.0.0.1");
    EXPECT_EQ(advertised_host("0.0.0.0", "10.0.0.1"), "10.0.0.1");
    EXPECT_EQ(advertised_host("::", "fd00::1"), "fd00::1");
    for (const char* useless : {"127.0.0.1", "fd00::1", "ledger-0.ledger"})
        EXPECT_EQ(advertised_host("0.0.0.0", useless), "0.0.0.0");
}

TEST(ListenerAddress, AListenerOnAllAddressesIsReachedInItsOwnFamily) {
    EXPECT_EQ(forwarding_host("0.0.0.0", "10.0.0.1", {"10.0.0.3"}), "10.0.0.1");
    EXPECT_EQ(forwarding_host("0.0.0.0", "fd00::1", {"fd00::1", "10.0.0.3"}), "10.0.0.3");
    EXPECT_EQ(forwarding_host("::", "10.0.0.1", {"10.0.0.1", "fd00::1"}), "fd00::1");
    EXPECT_EQ(forwarding_host("::", "10.0.0.1", {"10.0.0.1"}), "10.0.0.1");
}

TEST(ListenerAddress, NoMemberForwardsToItsOwnLoopbackOrToAMalformedHost) {
    for (const char* advertised : {"127.0.0.1", "::1", "", "unix:/run/x", "a\r\nb"})
        EXPECT_EQ(forwarding_host(advertised, "10.0.0.1", {}), "10.0.0.1");
}

}  // namespace
}  // namespace outrider::proxy::listener_address_test
