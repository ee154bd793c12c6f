// Tests that a search yields few candidates. tests/proxy/snapshot/routing_test.cc tests that it does not miss
// any.
#include "config/rules/route_index.h"

#include <string>
#include <vector>

#include <gmock/gmock.h>

namespace outrider::config::route_index_test {
namespace {

using Numbers = std::vector<std::uint32_t>;

Numbers candidates(const RouteIndex& index, const std::string& host, const std::string& path,
                   const std::vector<HeaderMatch>& headers = {}) {
    const auto for_each_header = [&](const auto& visit) {
        for (const HeaderMatch& header : headers)
            visit(header.name, header.value);
    };
    Numbers out;
    index.first(host, path, for_each_header, [&](std::uint32_t route) {
        out.push_back(route);
        return false;
    });
    return out;
}

TEST(RouteIndex, OffersOneOfAThousandPathsOrHosts) {
    RouteIndex paths;
    RouteIndex hosts;
    RouteIndex wildcards;
    for (std::uint32_t i = 0; i < 1000; ++i) {
        paths.add(i, "", "/api/v1/s" + std::to_string(i));
        hosts.add(i, "t" + std::to_string(i) + ".example.com", "/api/");
        wildcards.add(i, "*.t" + std::to_string(i) + ".example.com", "");
    }
    for (std::uint32_t i = 0; i < 1000; ++i) {
        const std::string n = std::to_string(i);
        EXPECT_EQ(candidates(paths, "any", "/api/v1/s" + n + "/x"), Numbers{i});
        EXPECT_EQ(candidates(hosts, "T" + n + ".Example.com", "/api/x"), Numbers{i});
        EXPECT_EQ(candidates(wildcards, "a.b.t" + n + ".example.com", "/x"), Numbers{i});
    }
    EXPECT_EQ(candidates(paths, "any", "/api/v1/other"), Numbers{});
}

TEST(RouteIndex, OffersOneOfAThousandPathsWithIdsInEachSpelling) {
    RouteIndex index;
    for (std::uint32_t i = 0; i < 1000; ++i)
        index.add(i, "", "/carts/{id}/step" + std::to_string(i));
    EXPECT_EQ(candidates(index, "h", "/carts/7/step500"), Numbers{500});
    EXPECT_EQ(candidates(index, "h", "/Carts/7/STEP500/"), Numbers{500});
}

TEST(RouteIndex, OffersFewOfAThousandRoutesThatDifferByAHeader) {
    RouteIndex index;
    for (std::uint32_t i = 0; i < 1000; ++i)
        index.add(i, "", "/a", std::vector<HeaderMatch>{{"X-Region", "eu"}, {"X-Tenant", std::to_string(i)}});
    for (std::uint32_t i = 0; i < 1000; ++i) {
        const Numbers found =
            candidates(index, "h", "/a", {{"x-tenant", std::to_string(i)}, {"X-REGION", "eu"}});
        EXPECT_THAT(found, ::testing::Contains(i));
        EXPECT_LE(found.size(), 10u);
    }
}

TEST(RouteIndex, TheFirstRouteWinsOverTheLongest) {
    RouteIndex index;
    index.add(0, "", "/a/b");
    index.add(1, "", "/a");
    index.add(2, "h", "/a/c");
    index.add(3, "", "");
    const auto no_headers = [](const auto&) {};
    const auto all = [](std::uint32_t) { return true; };
    EXPECT_EQ(index.first("h", "/a/b", no_headers, all), 0u);
    EXPECT_EQ(index.first("h", "/a/c", no_headers, all), 1u);
    EXPECT_EQ(index.first("h", "*", no_headers, all), 3u);
    EXPECT_EQ(RouteIndex().first("h", "/", no_headers, all), RouteIndex::kNone);
}

}  // namespace
}  // namespace outrider::config::route_index_test
