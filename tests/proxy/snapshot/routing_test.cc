// Compares routing through the index with a plain search of all routes, on random routes and requests.
#include "proxy/snapshot/routing.h"

#include <algorithm>
#include <initializer_list>
#include <string>
#include <vector>

#include <gtest/gtest.h>

#include "base/bytes.h"
#include "base/http1/parser.h"
#include "base/random.h"
#include "tests/filters/routing/linear_routes.h"

namespace outrider::proxy::routing_test {
namespace {

std::string one_of(Random& random, std::initializer_list<const char*> texts) {
    return texts.begin()[random.below(texts.size())];
}

std::string random_path(Random& random, std::uint64_t segments_max) {
    std::string path;
    for (std::uint64_t left = 1 + random.below(segments_max); left > 0; --left) {
        path += "/" + (random.below(4) != 0
                           ? one_of(random, {"a", "a", "b", "ab", "A", ""})
                           : one_of(random, {"c+", "c%2B", "c%252B", "%61", "a%2Fb", "a;v", ".a"}));
    }
    return path;
}

std::string random_host(Random& random) {
    return one_of(random, {"x", "a.x", "A.x", "b.a.x", "ba.x", "a.y", "[::1]"});
}

config::MatchSettings random_match(Random& random) {
    config::MatchSettings match;
    if (random.below(2) == 0) match.host = one_of(random, {"", "*."}) + random_host(random);
    if (random.below(10) != 0)
        (random.below(3) == 0 ? match.path : match.path_prefix) = random_path(random, 3);
    if (random.below(3) == 0) match.methods = {one_of(random, {"GET", "PUT"})};
    if (random.below(5) == 0) match.headers = {{"tenant", one_of(random, {"1", "2"})}};
    return match;
}

struct Question {
    std::string method;
    std::string host;
    std::string tenant;
};

bool meets(const Question& asked, const config::MatchSettings& match) {
    const std::string host = to_lower(asked.host);
    const std::string wanted = to_lower(match.host);
    const bool host_fits = wanted.starts_with("*.") ? host.ends_with(wanted.substr(1)) : host == wanted;
    return (wanted.empty() || host_fits) && (match.methods.empty() || match.methods[0] == asked.method) &&
           (match.headers.empty() || match.headers[0].value == asked.tenant);
}

// Returns whether a route matched.
bool compare_one_request(const ListenerEntry& listener, Random& random) {
    const Question asked{one_of(random, {"GET", "PUT"}), random_host(random), one_of(random, {"1", "2"})};
    const std::string path = random_path(random, 4);
    const std::string dot = asked.host.starts_with('[') ? "" : one_of(random, {"", "."});
    const std::string text = asked.method + " " + path + "?q=/a HTTP/1.1\r\nHost: " + asked.host + dot +
                             one_of(random, {"", ":80"}) + "\r\nTenant: " + asked.tenant + "\r\n\r\n";
    const http::ParserLimits limits;
    http::ParserScratch scratch;
    http::Http1Parser parser(http::Http1Parser::Side::kRequest, limits, scratch);
    EXPECT_EQ(parser.step(text).kind, http::Step::Kind::kHead) << text;
    http::RequestHead head = parser.request();

    const RouteEntry* expected = nullptr;
    std::vector<policy::PathRoute> reachable;
    for (const RouteEntry& route : listener.routes) {
        const config::MatchSettings& match = route.settings->match;
        if (!meets(asked, match)) continue;
        reachable.push_back({.path = match.path, .prefix = match.path_prefix});
        if (expected == nullptr && policy::path_matches(match.path, match.path_prefix, path))
            expected = &route;
    }
    EXPECT_EQ(find_route(listener, head), expected) << text;

    Arena arena;
    const bool settled = settle_path(listener, head, arena).ok();
    const Result<std::string> chosen = policy::choose_path_among(path, reachable);
    EXPECT_EQ(settled ? std::string(head.path()) : "refused", chosen ? *chosen : "refused") << text;
    return expected != nullptr;
}

TEST(Routing, TheIndexAgreesWithASearchOfAllRoutes) {
    int matched = 0;
    for (std::uint64_t seed = 0; seed < 300; ++seed) {
        Random random(seed);
        std::vector<config::RouteSettings> routes(random.below(60));
        ListenerEntry listener;
        listener.paths = PathHandling::kUnambiguous;
        for (config::RouteSettings& route : routes) {
            route.match = random_match(random);
            listener.routes.emplace_back().settings = &route;
        }
        index_routes(listener);
        for (int i = 0; i < 50; ++i)
            matched += compare_one_request(listener, random) ? 1 : 0;
        ASSERT_FALSE(HasFailure()) << "seed " << seed;
    }
    // Both outcomes must be common, or the comparison shows little.
    EXPECT_GT(matched, 1500);
    EXPECT_LT(matched, 13500);
}

// Returns the slash route's pattern for a GET of `path`. Each route has `callers`, and a last route matches
// everything.
std::string slash_route_of(const std::string& path, std::initializer_list<config::MatchSettings> matches) {
    std::vector<config::RouteSettings> routes;
    for (const config::MatchSettings& match : matches)
        routes.emplace_back().match = match;
    routes.emplace_back();
    ListenerEntry listener;
    listener.paths = PathHandling::kUnambiguous;
    for (config::RouteSettings& route : routes) {
        route.callers = {&route == &routes.back() ? "web" : "ops"};
        listener.routes.emplace_back().settings = &route;
    }
    index_routes(listener);
    const std::string text = "GET " + path + " HTTP/1.1\r\nHost: x\r\n\r\n";
    const http::ParserLimits limits;
    http::ParserScratch scratch;
    http::Http1Parser parser(http::Http1Parser::Side::kRequest, limits, scratch);
    EXPECT_EQ(parser.step(text).kind, http::Step::Kind::kHead);
    http::RequestHead head = parser.request();
    Arena arena;
    if (!settle_path(listener, head, arena)) return "refused";
    const RouteEntry* const slash_route = find_slash_route(listener, head, *find_route(listener, head));
    if (slash_route == nullptr) return "none";
    EXPECT_TRUE(refuses_caller(listener, head, "web")) << path;
    return slash_route->settings->match.path + slash_route->settings->match.path_prefix;
}

config::MatchSettings exact(const char* path, std::vector<std::string> methods = {}) {
    return {"", path, "", std::move(methods), {}};
}

config::MatchSettings prefix(const char* path) {
    return {"", "", path, {}, {}};
}

TEST(Routing, TheSlashRouteNamesTheOtherFormOfThePath) {
    EXPECT_EQ(slash_route_of("/a/?q", {exact("/a")}), "/a");
    EXPECT_EQ(slash_route_of("/a", {exact("/a/")}), "/a/");
    EXPECT_EQ(slash_route_of("/a", {prefix("/a/")}), "/a/");
    EXPECT_EQ(slash_route_of("/a/", {exact("/a"), prefix("/a")}), "/a");
    EXPECT_EQ(slash_route_of("/a/b", {exact("/a")}), "none");
}

TEST(Routing, ARouteThatWouldNotGetTheOtherFormIsNoSlashRoute) {
    EXPECT_EQ(slash_route_of("/a/", {exact("/a", {"POST"})}), "none");
    EXPECT_EQ(slash_route_of("/a/", {prefix("/"), exact("/a")}), "none");
}

TEST(Routing, APathThatARouteNamesHasNoSlashRoute) {
    EXPECT_EQ(slash_route_of("/a/", {exact("/a"), exact("/a/")}), "none");
    EXPECT_EQ(slash_route_of("/a/", {exact("/a"), prefix("/a/")}), "none");
    EXPECT_EQ(slash_route_of("/a/", {exact("/a"), exact("/a/", {"POST"})}), "/a");
}

TEST(Routing, NoReadingOfAPathHidesItsSlashRoute) {
    for (const char* path : {"/a//", "/%61/", "/a/.", "/a/b/../"})
        EXPECT_EQ(slash_route_of(path, {exact("/a")}), "/a") << path;
    for (const char* path : {"/a%2F", "/a%252f", "/a/;v", "/a;v/", "/a\\"})
        EXPECT_EQ(slash_route_of(path, {exact("/a")}), "refused") << path;
    EXPECT_EQ(slash_route_of("/c+/", {exact("/c%2B")}), "refused");
}

}  // namespace
}  // namespace outrider::proxy::routing_test
