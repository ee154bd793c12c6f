#include "base/address.h"

#include <gtest/gtest.h>

namespace outrider {
namespace {

TEST(HostAndPort, SplitsAndWritesBack) {
    for (const auto& [text, address] : {std::pair<const char*, HostPort>{"app:80", {"app", 80}},
                                        {"10.0.0.1:0", {"10.0.0.1", 0}},
                                        {"[::1]:65535", {"::1", 65535}},
                                        {"[fe80::1%eth0]:80", {"fe80::1%eth0", 80}}}) {
        EXPECT_EQ(split_host_port(text), address) << text;
        EXPECT_EQ(to_string(address), text);
    }
    EXPECT_EQ(to_string(HostPort{"unix:/run/a:b", 0}), "unix:/run/a:b");
}

TEST(HostAndPort, BracketsBelongExactlyAroundIpv6) {
    for (const char* text : {"::1:80", "[::1:80", "::1]:80", "[::1]80", "[::1]x:80", "[[::1]:80",
                             "[10.0.0.1]:80", "[app]:80", "[]:80"})
        EXPECT_EQ(split_host_port(text), std::nullopt) << text;
}

TEST(HostAndPort, NeedsAHostAndAPort) {
    for (const char* text : {"", ":80", "app", "app:", "[::1]", "app:65536", "app:-1", "app:+80", "app:80 ",
                             "a b:80", "a\r\nb:80", "a/b:80", "http://app:80", "unix:/run/app"})
        EXPECT_EQ(split_host_port(text), std::nullopt) << text;
}

TEST(HostAndPort, AMissingPortDiffersFromAnEmptyOne) {
    EXPECT_EQ(split_address("app").value().port, std::nullopt);
    EXPECT_EQ(split_address("app:").value().port, "");
    EXPECT_EQ(split_address("[::1]").value().port, std::nullopt);
    EXPECT_EQ(split_address("[::1]").value().host, "::1");
}

TEST(IpLiteral, IsTheBareAddress) {
    EXPECT_TRUE(is_ipv4_literal("10.0.0.1"));
    EXPECT_FALSE(is_ipv6_literal("10.0.0.1"));
    for (const char* host : {"::", "::ffff:10.0.0.1", "ffff:ffff:ffff:ffff:ffff:ffff:255.255.255.255"}) {
        EXPECT_TRUE(is_ipv6_literal(host)) << host;
        EXPECT_FALSE(is_ipv4_literal(host)) << host;
    }
    for (const char* host : {"", "localhost", "[::1]", "fe80::1%eth0", "10.0.0.1:80", "10.0.1", "10.0.0.256"})
        EXPECT_FALSE(is_ip_literal(host)) << host;
    EXPECT_FALSE(is_ip_literal(std::string(1000, '1')));
}

TEST(IpLiteral, DoesNotEndAtANulByte) {
    EXPECT_FALSE(is_ip_literal(std::string("10.0.0.1") + '\0' + ".example"));
    EXPECT_FALSE(is_ip_literal(std::string("::1") + '\0'));
}

TEST(IpLiteral, HasOneCanonicalSpelling) {
    EXPECT_EQ(canonical_ip("0:0::0001"), "::1");
    EXPECT_EQ(canonical_ip("FE80::A"), "fe80::a");
    EXPECT_EQ(canonical_ip("::ffff:a00:1"), "::ffff:10.0.0.1");
    EXPECT_EQ(canonical_ip("10.0.0.1"), "10.0.0.1");
    EXPECT_EQ(canonical_ip("App.Example"), "App.Example");
}

}  // namespace
}  // namespace outrider
