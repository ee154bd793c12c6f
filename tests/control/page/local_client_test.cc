#include "control/page/local_client.h"

#include <vector>

#include <gtest/gtest.h>

namespace outrider::page {
namespace {

bool admits(std::string_view peer, std::string_view authority, const std::vector<NamedField>& fields = {}) {
    return local_client_refusal(peer, authority, fields).empty();
}

TEST(LocalClient, AdmitsOnlyPeersOnLoopback) {
    for (const char* peer : {"127.0.0.1", "127.3.2.1", "::1", "unix:"})
        EXPECT_TRUE(admits(peer, "localhost")) << peer;
    for (const char* peer :
         {"", "10.0.0.1", "128.0.0.1", "::", "::10", "::6", "fe80::1", "::127.0.0.1", "127.0.0.6"})
        EXPECT_FALSE(admits(peer, "localhost")) << peer;
}

TEST(LocalClient, AdmitsOnlyNamesOfLoopback) {
    for (const char* name :
         {"localhost", "LOCALHOST:9902", "127.0.0.1", "127.0.0.1:1", "[::1]", "[::1]:80", ""})
        EXPECT_TRUE(admits("::1", name)) << name;
    for (const char* name :
         {"evil.example", "127.0.0.1.evil.example:80", "localhost.evil.example", "10.0.0.1:9902",
          "localhost:80@evil.example", "0.0.0.0", "[::1].evil.example", ":80", "1270"}) {
        EXPECT_FALSE(admits("::1", name)) << name;
        EXPECT_FALSE(admits("::1", "localhost", {{"host", name}})) << name;
    }
}

TEST(LocalClient, RefusesProxiesAndOtherPages) {
    for (const char* name : {"via", "Forwarded", "X-FORWARDED-FOR", "X-Real-IP", "Origin"})
        EXPECT_FALSE(admits("127.0.0.1", "localhost", {{name, "127.0.0.1"}})) << name;
    EXPECT_TRUE(admits("127.0.0.1", "localhost", {{"Host", "localhost"}, {"Accept", "text/html"}}));
}

}  // namespace
}  // namespace outrider::page
