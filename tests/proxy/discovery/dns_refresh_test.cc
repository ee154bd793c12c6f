#include "proxy/discovery/dns_refresh.h"

#include <gtest/gtest.h>

namespace outrider::policy::dns_refresh_test {
namespace {
using namespace std::chrono_literals;

const Instant t0{1000s};
const std::vector<std::string> kTwo = {"10.0.0.1:80", "10.0.0.2:80"};

TEST(DnsRefresh, AResultIsRefreshedAfterItsClampedTtl) {
    const struct {
        Duration ttl;
        Duration delay;
    } rows[] = {{0s, 1s}, {500ms, 1s}, {1s, 1s}, {30s, 30s}, {5min, 5min}, {24h, 5min}, {-1s, 1s}};
    Random random(1);
    for (const auto& row : rows) {
        DnsRefresh refresh;
        EXPECT_EQ(refresh.on_resolved(t0, kTwo, row.ttl, random).next, t0 + row.delay);
    }
}

TEST(DnsRefresh, FailuresBackOffWithJitterInsideTheirBounds) {
    const struct {
        Duration least;
        Duration most;
    } rows[] = {{1s, 2s}, {2s, 4s}, {4s, 8s}, {8s, 16s}, {15s, 30s}, {15s, 30s}, {15s, 30s}};
    for (std::uint64_t seed = 0; seed < 200; ++seed) {
        Random random(seed);
        DnsRefresh refresh;
        for (const auto& row : rows) {
            const Duration delay = refresh.on_failure(t0, random).next - t0;
            EXPECT_GE(delay, row.least) << "seed " << seed;
            EXPECT_LE(delay, row.most) << "seed " << seed;
        }
    }
}

const std::set<std::string> kBoth = {"10.0.0.1:80", "10.0.0.2:80"};

TEST(DnsRefresh, ResolvesEarlyOnlyWhileAllEndpointsAreUnhealthy) {
    Random random(1);
    DnsRefresh refresh;
    const Instant retry = refresh.on_failure(t0 - 1min, random).next;
    EXPECT_EQ(refresh.next({}), retry) << "a name without endpoints keeps its backoff";
    refresh.on_resolved(t0, kTwo, 30s, random);
    EXPECT_EQ(refresh.next({"10.0.0.1:80", "10.0.0.9:80"}), t0 + 30s);
    EXPECT_LE(refresh.next(kBoth), t0 + 250ms);
    EXPECT_EQ(refresh.next({}), t0 + 30s);
}

TEST(DnsRefresh, EarlyLookupsBackOffAndResetAfterAQuietPeriod) {
    for (std::uint64_t seed = 0; seed < 100; ++seed) {
        Random random(seed);
        DnsRefresh refresh;
        Instant now = t0;
        refresh.on_resolved(now, kTwo, 5min, random);
        for (const Duration longest : {250ms, 500ms, 1000ms, 2000ms, 2000ms, 2000ms, 2000ms, 2000ms}) {
            const Duration pause = refresh.next(kBoth) - now;
            EXPECT_GE(pause, longest / 2) << "seed " << seed;
            EXPECT_LE(pause, longest) << "seed " << seed;
            now += pause;
            refresh.on_resolved(now, {kTwo[random.below(2)]}, 5min, random);
        }
        now += 15s;
        refresh.on_resolved(now, kTwo, 5min, random);
        EXPECT_LE(refresh.next(kBoth), now + 250ms);
    }
}

// A headless Service has no records while none of its pods is ready.
TEST(DnsRefresh, FailuresDoNotDelayEarlyLookups) {
    Random random(1);
    DnsRefresh refresh;
    Instant now = t0;
    refresh.on_resolved(now, kTwo, 30s, random);
    for (int i = 0; i < 100; ++i) {
        refresh.on_failure(now, random);
        EXPECT_LE(refresh.next(kBoth), now + 2s);
        now = refresh.next(kBoth);
    }
}

TEST(DnsRefresh, FailuresKeepTheLastGoodEndpoints) {
    Random random(1);
    DnsRefresh refresh;
    EXPECT_TRUE(refresh.endpoints().empty());
    EXPECT_FALSE(refresh.on_failure(t0, random).changed);
    EXPECT_TRUE(refresh.on_resolved(t0, kTwo, 5s, random).changed);
    for (int i = 0; i < 100; ++i) {
        EXPECT_FALSE(refresh.on_failure(t0, random).changed);
    }
    EXPECT_EQ(refresh.endpoints(), kTwo);
    EXPECT_GE(refresh.next({}), t0 + 15s);
}

TEST(DnsRefresh, AResultEndsTheBackoff) {
    Random random(1);
    DnsRefresh refresh;
    for (int i = 0; i < 10; ++i) {
        refresh.on_failure(t0, random);
    }
    refresh.on_resolved(t0, kTwo, 5s, random);
    EXPECT_LE(refresh.on_failure(t0, random).next, t0 + 2s);
}

TEST(DnsRefresh, RotationAndRepetitionChangeNothing) {
    Random random(1);
    DnsRefresh refresh;
    refresh.on_resolved(t0, kTwo, 5s, random);
    EXPECT_FALSE(refresh.on_resolved(t0, {kTwo[1], kTwo[0], kTwo[1]}, 5s, random).changed);
    EXPECT_TRUE(refresh.on_resolved(t0, {kTwo[1]}, 5s, random).changed);
}

TEST(DnsRefresh, AnEmptyResultIsAFailure) {
    Random random(1);
    DnsRefresh refresh;
    refresh.on_resolved(t0, kTwo, 5s, random);
    EXPECT_FALSE(refresh.on_resolved(t0, {}, 5min, random).changed);
    EXPECT_EQ(refresh.endpoints(), kTwo);
    EXPECT_LE(refresh.next({}), t0 + 2s) << "the backoff of a first failure, not the TTL";
}

}  // namespace
}  // namespace outrider::policy::dns_refresh_test
