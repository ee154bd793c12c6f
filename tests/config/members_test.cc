// Tests which address is announced to the registry and through gossip.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "tests/config/config_helpers.h"

namespace outrider::config::members_test {
namespace {

using testing::HasSubstr;

std::string findings(const std::string& address, const std::string& listen, const std::string& peers) {
    const LoadResult result =
        parse_text("[node]\nservice = 'a'\n" + (address.empty() ? "" : "address = '" + address + "'\n") +
                   peers + "\n[[listener]]\nname = 'in'\nlisten = '" + listen +
                   ":80'\n[[route]]\nlistener = 'in'\nrespond = { body = 'a' }\n");
    return result.settings ? "" : testing::PrintToString(lines_of(result));
}

constexpr const char* kLocalControlPlane = "[control]\nendpoints = ['localhost:2379']";
constexpr const char* kRemoteControlPlane = "[control]\nendpoints = ['10.0.0.2:2379']";

TEST(ConfigMembers, AnAddressThatLeadsToNoSidecarIsRefused) {
    for (const char* address : {"a.example", "0.0.0.0", "::", "::0", "224.0.0.1", "ff02::1", "fe80::1"})
        EXPECT_THAT(findings(address, "[::]", kLocalControlPlane),
                    HasSubstr("not a usable unicast IP address"));
    EXPECT_THAT(findings("fd00::1", "0.0.0.0", kRemoteControlPlane), HasSubstr("accepts only IPv4"));
    EXPECT_EQ(findings("fd00::1", "[::]", kRemoteControlPlane), "");
    EXPECT_EQ(findings("10.0.0.1", "[::]", kRemoteControlPlane), "");
}

TEST(ConfigMembers, LoopbackIsNotAnnouncedToOtherMachines) {
    const std::string gossip = "[gossip]\njoin = ['10.0.0.2:7946']\nkeys = ['" + std::string(32, 'k') + "']";
    EXPECT_THAT(findings("127.0.0.1", "0.0.0.0", kRemoteControlPlane),
                HasSubstr("cannot reach this sidecar"));
    EXPECT_THAT(findings("127.0.0.1", "10.0.0.1", gossip), HasSubstr("cannot reach this sidecar"));
    EXPECT_EQ(findings("", "0.0.0.0", kLocalControlPlane), "");
    const std::string named = "[control]\nendpoints = ['core:2379']";
    EXPECT_THAT(findings("", "0.0.0.0", named), HasSubstr("cannot reach this sidecar"));
    EXPECT_EQ(findings("127.0.0.1", "0.0.0.0", named), "");
}

TEST(ConfigMembers, AnAddressThatIsNotAnnouncedMayBeAnything) {
    EXPECT_EQ(findings("a.example", "10.0.0.1", kRemoteControlPlane), "");
    EXPECT_EQ(findings("a.example", "0.0.0.0", ""), "");
}

}  // namespace
}  // namespace outrider::config::members_test
