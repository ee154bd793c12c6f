#include "proxy/idempotency/request_policy.h"

#include <gtest/gtest.h>

namespace outrider::proxy::request_policy_test {
namespace {

using namespace std::chrono_literals;
using config::KeyMode;
using config::OnUnknown;
using enum idempotency::KeyPolicy;

config::RouteSettings route_with(KeyMode mode, OnUnknown on_unknown = OnUnknown::kReject) {
    config::RouteSettings route;
    route.idempotency.emplace();
    route.idempotency->mode = mode;
    route.idempotency->on_unknown = on_unknown;
    return route;
}

TEST(RequestPolicy, ADeduplicatingUpstreamCountsOnlyWithReexecute) {
    for (const bool deduplicated : {false, true}) {
        const KeyTraits key{.deduplicated = deduplicated};
        EXPECT_EQ(key_policy_of(route_with(KeyMode::kRequest), "POST", key), kAtMostOnce);
        EXPECT_EQ(key_policy_of(route_with(KeyMode::kWebhook), "POST", key), kWebhook);
        EXPECT_EQ(key_policy_of(route_with(KeyMode::kRequest, OnUnknown::kExactlyOnce), "POST", key),
                  kExactlyOnce);
        EXPECT_EQ(key_policy_of(route_with(KeyMode::kRequest, OnUnknown::kExactlyOnce), "PUT", key),
                  kAtMostOnce);
        EXPECT_EQ(key_policy_of(route_with(KeyMode::kRequest, OnUnknown::kReexecute), "POST", key),
                  deduplicated ? kDeduplicated : kReexecute);
    }
}

TEST(RequestPolicy, ClientKeyKeepsItsGuaranteeInContentMode) {
    config::RouteSettings route = route_with(KeyMode::kContent);
    route.idempotency->ttl = 10s;
    EXPECT_EQ(key_policy_of(route, "POST", {.from_content = true}), kContent);
    EXPECT_EQ(claim_terms(route, kContent).ttl, 10s);
    EXPECT_EQ(key_policy_of(route, "POST", {}), kAtMostOnce);
    EXPECT_EQ(claim_terms(route, kAtMostOnce).ttl, 24h);
}

}  // namespace
}  // namespace outrider::proxy::request_policy_test
