#include "proxy/discovery/dns_refresh.h"

#include <gtest/gtest.h>

namespace outrider::proxy::dns_refresh_test {
namespace {
using namespace std::chrono_literals;

const Instant t0{1000s};
const std::vector<std::string> kTwo = {"10.0.0.1:80", "10.0.0.2:80"};

TEST(DnsRefresh, AResultIsRefreshedAfterOneToFiveSeconds) {
    const struct {
        Duration ttl;
        Duration delay;
    } rows[] = {{0s, 1s}, {500ms, 1s}, {3s, 3s}, {30s, 5s}, {600s, 5s}, {-1s, 1s}};
    for (const auto& row : rows) {
        DnsRefresh refresh;
        refresh.on_resolved(t0, kTwo, row.ttl);
        EXPECT_EQ(refresh.next(), t0 + row.delay);
    }
}

TEST(DnsRefresh, AnEndpointThatBecomesUnhealthyCausesOneEarlyLookup) {
    DnsRefresh refresh;
    refresh.on_resolved(t0, kTwo, 600s);
    refresh.set_unhealthy({"10.0.0.9:80"});
    EXPECT_EQ(refresh.next(), t0 + 5s) << "that endpoint belongs to another name";
    refresh.set_unhealthy({kTwo[0]});
    EXPECT_EQ(refresh.next(), t0 + 1s);
    refresh.on_resolved(t0 + 1s, kTwo, 600s);
    refresh.set_unhealthy({kTwo[0]});
    EXPECT_EQ(refresh.next(), t0 + 6s);
}

// When the address accepts connections again, it may belong to another service.
TEST(DnsRefresh, AFastReturnDoesNotCancelTheEarlyLookup) {
    DnsRefresh refresh;
    refresh.on_resolved(t0, kTwo, 600s);
    refresh.set_unhealthy({kTwo[0]});
    refresh.set_unhealthy({});
    EXPECT_EQ(refresh.next(), t0 + 1s);
}

TEST(DnsRefresh, ANameWithoutAHealthyEndpointIsResolvedEachSecond) {
    DnsRefresh refresh;
    refresh.on_failure(t0);
    EXPECT_EQ(refresh.next(), t0 + 1s);
    refresh.on_resolved(t0 + 1s, kTwo, 600s);
    refresh.set_unhealthy({kTwo[0], kTwo[1]});
    refresh.on_resolved(t0 + 2s, kTwo, 600s);
    EXPECT_EQ(refresh.next(), t0 + 3s);
    refresh.on_failure(t0 + 3s);
    EXPECT_EQ(refresh.next(), t0 + 4s);
}

TEST(DnsRefresh, AFailureKeepsAllEndpointsAndTheUsualPause) {
    DnsRefresh refresh;
    refresh.on_resolved(t0, kTwo, 600s);
    refresh.set_unhealthy({kTwo[0]});
    refresh.on_failure(t0 + 1s);
    EXPECT_EQ(refresh.endpoints(), kTwo);
    EXPECT_EQ(refresh.next(), t0 + 6s);
}

TEST(DnsRefresh, AMissingNameIsResolvedEachSecondAndLosesItsFailedEndpointsFirst) {
    DnsRefresh refresh;
    refresh.on_resolved(t0, kTwo, 600s);
    EXPECT_FALSE(refresh.on_resolved(t0 + 5s, {}, 600s));
    EXPECT_EQ(refresh.next(), t0 + 6s);
    refresh.set_unhealthy({kTwo[0]});
    refresh.set_unhealthy({});
    EXPECT_TRUE(refresh.on_missing(t0 + 6s));
    EXPECT_EQ(refresh.endpoints(), std::vector{kTwo[1]});
    EXPECT_EQ(refresh.next(), t0 + 7s);
    EXPECT_TRUE(refresh.on_missing(t0 + 10s));
    EXPECT_FALSE(refresh.on_missing(t0 + 34s));
    EXPECT_TRUE(refresh.on_missing(t0 + 35s));
    EXPECT_TRUE(refresh.endpoints().empty());
    refresh.on_resolved(t0 + 36s, kTwo, 600s);
    EXPECT_FALSE(refresh.on_missing(t0 + 41s));
}

TEST(DnsRefresh, RotationAndRepetitionChangeNothing) {
    DnsRefresh refresh;
    EXPECT_TRUE(refresh.on_resolved(t0, kTwo, 5s));
    EXPECT_FALSE(refresh.on_resolved(t0, {kTwo[1], kTwo[0], kTwo[1]}, 5s));
    EXPECT_TRUE(refresh.on_resolved(t0, {kTwo[1]}, 5s));
}

TEST(DnsRefresh, OnlyANameThatIsMissingForFiveSecondsGetsNoNewConnections) {
    DnsRefresh refresh;
    refresh.on_resolved(t0, kTwo, 600s);
    refresh.on_failure(t0 + 5s);
    refresh.on_failure(t0 + 15s);
    EXPECT_FALSE(refresh.on_missing(t0 + 20s));
    EXPECT_FALSE(refresh.on_missing(t0 + 24s));
    EXPECT_FALSE(refresh.last_listed());
    EXPECT_TRUE(refresh.on_missing(t0 + 25s));
    EXPECT_EQ(refresh.last_listed(), t0);
    EXPECT_TRUE(refresh.on_resolved(t0 + 26s, kTwo, 600s));
    EXPECT_FALSE(refresh.last_listed());
}

}  // namespace
}  // namespace outrider::proxy::dns_refresh_test
