#include "config/rules/shadowed_routes.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "base/random.h"
#include "tests/config/config_helpers.h"

namespace outrider::config::hidden_test {
namespace {

using testing::ElementsAre;
using testing::IsEmpty;

template <typename T>
MatchSettings with(T MatchSettings::* field, T value) {
    MatchSettings match;
    match.*field = std::move(value);
    return match;
}
MatchSettings any() {
    return {};
}
MatchSettings host(std::string h) {
    return with(&MatchSettings::host, std::move(h));
}
MatchSettings path(std::string p) {
    return with(&MatchSettings::path, std::move(p));
}
MatchSettings prefix(std::string p) {
    return with(&MatchSettings::path_prefix, std::move(p));
}
MatchSettings methods(std::vector<std::string> m) {
    return with(&MatchSettings::methods, std::move(m));
}
MatchSettings headers(std::vector<HeaderMatch> h) {
    return with(&MatchSettings::headers, std::move(h));
}

MatchSettings random_match(Random& random) {
    const auto one_of = [&](std::initializer_list<const char*> texts) {
        return texts.begin()[random.below(texts.size())];
    };
    MatchSettings match = host(one_of({"", "", "", "a.x", "*.x", "*.a.x", "b.a.x"}));
    (random.below(3) == 0 ? match.path : match.path_prefix) =
        one_of({"", "/", "/a", "/a", "/a", "/a/", "/a/b", "/a/{id}", "/{x}/b", "/A"});
    for (const char* name : {"X-A", "x-b"}) {
        if (random.below(20) != 0) match.headers.push_back({name, std::to_string(random.below(6))});
    }
    return match;
}

TEST(ShadowSearch, AgreesWithComparingAllRoutes) {
    int shadowed = 0;
    for (std::uint64_t seed = 0; seed < 10; ++seed) {
        Random random(seed);
        std::vector<MatchSettings> routes(150);
        ShadowSearch search;
        std::size_t work = 0;
        for (auto route = routes.begin(); route != routes.end(); ++route) {
            *route = random_match(random);
            const auto first =
                std::find_if(routes.begin(), route, [&](const auto& one) { return shadows(one, *route); });
            shadowed += first != route ? 1 : 0;
            ASSERT_EQ(search.first_shadowing(*route, work).value_or(route - routes.begin()),
                      first - routes.begin());
            search.add(*route);
        }
    }
    EXPECT_GT(shadowed, 150);
    EXPECT_LT(shadowed, 1350);
}

TEST(ShadowSearch, ComparesEachRouteWithFewOthers) {
    std::vector<MatchSettings> routes;
    for (int i = 0; i < 1000; ++i) {
        const std::string n = std::to_string(i);
        routes.insert(routes.end(),
                      {prefix("/api/" + n), host("h" + n + ".example"), headers({{"X-Tenant", n}})});
    }
    ShadowSearch search;
    std::size_t work = 0;
    for (const MatchSettings& route : routes) {
        EXPECT_EQ(search.first_shadowing(route, work), std::nullopt);
        search.add(route);
    }
    EXPECT_LT(work, 30 * routes.size());
}

TEST(PathsWithIds, IdCoversAnySegmentAndIsCoveredOnlyByAnId) {
    EXPECT_TRUE(shadows(path("/a/{id}"), path("/a/me")));
    EXPECT_TRUE(shadows(prefix("/a/{id}"), prefix("/a/{name}/b")));
    EXPECT_FALSE(shadows(path("/a/me"), path("/a/{id}")));
    EXPECT_FALSE(shadows(path("/a/{id}"), prefix("/a/{id}")));
    EXPECT_FALSE(shadows(prefix("/a/{id}"), prefix("/a/")));
}

TEST(PathsWithIds, TwoPatternsCanOverlapInPart) {
    std::size_t work = 0;
    EXPECT_EQ(overlap(path("/a/{x}"), path("/{y}/b"), work), path("/a/b"));
    EXPECT_EQ(overlap(prefix("/a/"), prefix("/{y}/b/{z}"), work), prefix("/a/b/{z}"));
    EXPECT_EQ(overlap(path("/a/{x}"), prefix("/{y}/b/"), work), std::nullopt);
}

TEST(PrefixHolds, MatchesWholeSegmentsOnly) {
    constexpr bool kMatches = true;
    constexpr bool kNoMatch = false;
    struct Row {
        const char* prefix;
        const char* path;
        bool holds;
    };
    const Row rows[] = {
        {"/pay", "/pay", kMatches},   {"/pay", "/pay/x", kMatches}, {"/pay", "/payments", kNoMatch},
        {"/pay", "/", kNoMatch},      {"/pay/", "/pay", kNoMatch},  {"/pay/", "/pay/x", kMatches},
        {"/pay/", "/pay/", kMatches}, {"/", "/anything", kMatches}, {"", "/anything", kMatches},
        {"/pay", "/PAY", kNoMatch},
    };
    for (const Row& row : rows) {
        EXPECT_EQ(shadows(prefix(row.prefix), path(row.path)), row.holds) << row.prefix << " " << row.path;
    }
}

TEST(Hides, WhenEarlierRouteMatchesEverythingTheLaterOneDoes) {
    constexpr bool kHidden = true;
    constexpr bool kReachable = false;
    struct Row {
        const char* what;
        MatchSettings earlier;
        MatchSettings later;
        bool hidden;
    };
    const Row rows[] = {
        {"anything hides anything", any(), any(), kHidden},
        {"anything hides a host", any(), host("a.example"), kHidden},
        {"a host does not hide anything", host("a.example"), any(), kReachable},
        {"the same host", host("a.example"), host("a.example"), kHidden},
        {"another host", host("a.example"), host("b.example"), kReachable},
        {"a wildcard hides its sub-domain", host("*.example"), host("a.b.example"), kHidden},
        {"a wildcard hides a narrower one", host("*.example"), host("*.b.example"), kHidden},
        {"a wildcard does not hide its parent", host("*.example"), host("example"), kReachable},
        {"a wildcard ends at a label", host("*.example"), host("counterexample"), kReachable},
        {"a narrower wildcard does not hide", host("*.b.example"), host("*.example"), kReachable},
        {"a name does not hide a wildcard", host("a.example"), host("*.example"), kReachable},
        {"a prefix hides a path below", prefix("/a"), path("/a/b"), kHidden},
        {"a prefix hides itself as path", prefix("/a"), path("/a"), kHidden},
        {"a prefix hides a longer prefix", prefix("/a"), prefix("/a/b"), kHidden},
        {"a prefix of other segments", prefix("/a"), prefix("/ab"), kReachable},
        {"a longer prefix does not hide", prefix("/a/b"), prefix("/a"), kReachable},
        {"a path does not hide a prefix", path("/a"), prefix("/a"), kReachable},
        {"the same path", path("/a"), path("/a"), kHidden},
        {"the root hides everything", prefix("/"), any(), kHidden},
        {"a prefix does not hide anything", prefix("/a"), any(), kReachable},
        {"more methods hide fewer", methods({"GET", "PUT"}), methods({"PUT"}), kHidden},
        {"fewer methods do not", methods({"GET"}), methods({"GET", "PUT"}), kReachable},
        {"methods do not hide all methods", methods({"GET"}), any(), kReachable},
        {"fewer headers hide more", headers({{"X-A", "1"}}), headers({{"x-a", "1"}, {"X-B", "2"}}), kHidden},
        {"more headers do not", headers({{"X-A", "1"}, {"X-B", "2"}}), headers({{"X-A", "1"}}), kReachable},
        {"another value", headers({{"X-A", "1"}}), headers({{"X-A", "2"}}), kReachable},
    };
    for (const Row& row : rows)
        EXPECT_EQ(shadows(row.earlier, row.later), row.hidden) << row.what;
}

const char* const kListeners = R"([[listener]]
name = "in"
listen = "127.0.0.1:8080"
[[listener]]
name = "out"
listen = "127.0.0.1:8081"
)";

TEST(ConfigWarnings, AShadowedRouteNamesTheRouteThatShadowsIt) {
    const LoadResult result = parse_text(std::string(kListeners) + R"([[route]]
name = "all"
listener = "in"
respond = {}
[[route]]
name = "pay"
listener = "in"
match = { path_prefix = "/pay" }
respond = {}
[[route]]
name = "elsewhere"
listener = "out"
respond = {}
)");
    EXPECT_TRUE(result.settings);
    EXPECT_THAT(lines_of(result),
                ElementsAre("f.toml:11:1: warning: route[2]: route 'pay' never matches: route 'all' (line 7) "
                            "comes first and matches all its requests"));
}

TEST(ConfigWarnings, UnusedEntriesAreNamed) {
    const LoadResult result = parse_text(std::string(kListeners) + R"([[route]]
listener = "in"
clusters = [{ name = "a" },
            { name = "b" }]
[[cluster]]
name = "a"
endpoints = ["a:80"]
[[cluster]]
name = "b"
endpoints = ["b:80"]
[[cluster]]
name = "c"
endpoints = ["c:80"]
)");
    EXPECT_TRUE(result.settings);
    EXPECT_THAT(
        lines_of(result),
        ElementsAre("f.toml:4:1: warning: listener[2]: listener 'out' has no route: every request gets 404",
                    "f.toml:17:1: warning: cluster[3]: cluster 'c' is not used by any route"));
}

TEST(ConfigAddresses, CollidingAddressesAreErrors) {
    constexpr bool kCollide = true;
    constexpr bool kDistinct = false;
    struct Row {
        const char* first;
        const char* second;
        bool collide;
    };
    const Row rows[] = {
        {"127.0.0.1:80", "127.0.0.1:80", kCollide},   {"127.0.0.1:80", "localhost:80", kCollide},
        {"0.0.0.0:80", "127.0.0.1:80", kCollide},     {"127.0.0.1:80", "0.0.0.0:80", kCollide},
        {"[::1]:80", "[0:0::1]:80", kCollide},        {"[::]:80", "[::1]:80", kCollide},
        {"[::]:80", "0.0.0.0:80", kDistinct},         {"127.0.0.1:80", "127.0.0.2:80", kDistinct},
        {"127.0.0.1:80", "127.0.0.1:81", kDistinct},  {"127.0.0.1:0", "127.0.0.1:0", kDistinct},
        {"127.0.0.1:9901", "127.0.0.1:80", kCollide},  // the default of admin.listen
    };
    for (const Row& row : rows) {
        const auto listener = [](const char* name, const char* listen) {
            return "[[listener]]\nname = \"" + std::string(name) + "\"\nlisten = \"" + listen +
                   "\"\n[[route]]\nlistener = \"" + name + "\"\nrespond = {}\n";
        };
        const LoadResult result = parse_text(listener("a", row.first) + listener("b", row.second));
        EXPECT_EQ(result.settings.has_value(), !row.collide) << row.first << " " << row.second;
        EXPECT_EQ(result.diagnostics.size(), row.collide ? 1u : 0u);
    }
    EXPECT_THAT(lines_of(parse_text(smallest_file() + "[admin]\nlisten = \"0.0.0.0:8080\"\n")),
                ElementsAre("f.toml:12:10: admin.listen: 0.0.0.0:8080 is already used by listener[1].listen "
                            "(127.0.0.1:8080, line 3)"));
}

}  // namespace
}  // namespace outrider::config::hidden_test
