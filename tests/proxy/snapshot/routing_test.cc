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
                           : one_of(random, {"c+", "c%2B", "c%252B", "%61", "a%2Fb", "a;v", ".a", "{id}"}));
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
    std::vector<filters::PathRoute> reachable;
    for (const RouteEntry& route : listener.routes) {
        const config::MatchSettings& match = route.settings->match;
        if (!meets(asked, match)) continue;
        reachable.push_back({.path = match.path, .prefix = match.path_prefix});
        if (expected == nullptr && path_matches(match.path, match.path_prefix, path)) expected = &route;
    }
    EXPECT_EQ(find_route(listener, head).route, expected) << text;

    Arena arena;
    const bool settled = settle_path(listener, head, arena).ok();
    const Result<std::string> chosen = filters::choose_path_among(path, reachable);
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
            // The index looks at headers only where many routes have the same host and path.
            if (seed % 4 == 0 && random.below(4) != 0) {
                route.match = {.host = "",
                               .path = "",
                               .path_prefix = "/a",
                               .methods = route.match.methods,
                               .headers = {{"tenant", std::to_string(random.below(20))}}};
            }
            listener.routes.emplace_back().settings = &route;
        }
        index_routes(listener);
        for (int i = 0; i < 50; ++i)
            matched += compare_one_request(listener, random) ? 1 : 0;
        ASSERT_FALSE(HasFailure()) << "seed " << seed;
    }
    // Both outcomes must be common, or the comparison would prove little.
    EXPECT_GT(matched, 1500);
    EXPECT_LT(matched, 13500);
}

using Route = config::RouteSettings;
enum class Guard { kNone, kOps, kWeb, kKeys, kLeader, kOtherLeader, kRate, kDeny };
using enum Guard;
constexpr Guard kGuards[] = {kOps, kWeb, kKeys, kLeader, kOtherLeader, kRate, kDeny};

Route rest(Guard guard = kNone) {
    Route out;
    out.name = "rest";
    if (guard == kOps) out.callers = {"ops"};
    if (guard == kWeb) out.callers = {"web"};
    if (guard == kKeys) out.idempotency.emplace();
    if (guard == kLeader) out.leader_guard = "one";
    if (guard == kOtherLeader) out.leader_guard = "other";
    if (guard == kRate) out.rate_limit.emplace();
    if (guard == kDeny) out.respond.emplace().status = 400;
    return out;
}

Route exact(const char* path, Guard guard = kNone, std::vector<std::string> methods = {}) {
    Route out = rest(guard);
    out.name = path;
    out.match.path = path;
    out.match.methods = std::move(methods);
    return out;
}

Route prefix(const char* path, Guard guard = kNone) {
    Route out = rest(guard);
    out.name = std::string(path) + "...";
    out.match.path_prefix = path;
    return out;
}

// Returns the name of the request's route, or the status of its refusal.
std::string taken(const std::string& path, const std::vector<Route>& routes,
                  const std::string& method = "POST") {
    ListenerEntry listener;
    listener.paths = PathHandling::kUnambiguous;
    for (const Route& route : routes)
        listener.routes.emplace_back().settings = &route;
    index_routes(listener);
    const std::string text = method + " " + path + " HTTP/1.1\r\nHost: x\r\n\r\n";
    const http::ParserLimits limits;
    http::ParserScratch scratch;
    http::Http1Parser parser(http::Http1Parser::Side::kRequest, limits, scratch);
    EXPECT_EQ(parser.step(text).kind, http::Step::Kind::kHead);
    http::RequestHead head = parser.request();
    Arena arena;
    if (!settle_path(listener, head, arena)) return "400";
    const RouteChoice choice = find_route(listener, head);
    if (choice.route == nullptr) return choice.loses_guard ? "400" : "404";
    EXPECT_EQ(refuses_caller(listener, head, "stranger"), !choice.route->settings->callers.empty()) << path;
    return choice.route->settings->name;
}

TEST(Routing, EachGuardTakesTheOtherSpellingsOfItsPath) {
    for (const Guard guard : kGuards) {
        for (const Route& route : {exact("/a/b", guard), exact("/A/b/", guard), prefix("/a/b/", guard),
                                   exact("/{id}/b", guard), prefix("/a/{id}/", guard)}) {
            for (const char* path : {"/a/b", "/a/b/?q", "/A/B", "/a/B/"})
                EXPECT_EQ(taken(path, {route, rest()}), route.name) << path;
            EXPECT_EQ(taken("/a/", {route, rest()}), "rest");
        }
    }
}

TEST(Routing, ARouteWithoutAGuardMatchesOnlyItsOwnSpelling) {
    EXPECT_EQ(taken("/PUBLIC", {prefix("/public"), rest(kOps)}), "rest");
    EXPECT_EQ(taken("/A", {exact("/a", kKeys), rest()}, "GET"), "rest");
    Route greeting = exact("/a");
    greeting.respond.emplace().status = 399;
    EXPECT_EQ(taken("/A", {greeting, rest()}), "rest");
}

TEST(Routing, NoSpellingLosesAGuardOrGetsOtherCallers) {
    for (const Guard first : kGuards) {
        for (const Guard own : kGuards)
            EXPECT_EQ(taken("/A", {exact("/a", first), rest(own)}), first == own ? "/a" : "400");
    }
    EXPECT_EQ(taken("/A", {exact("/a", kRate), rest(kKeys)}, "GET"), "/a");
    EXPECT_EQ(taken("/A", {exact("/a", kRate)}), "404");
}

TEST(Routing, InheritedKeysAreNoGuard) {
    Route inheriting = rest(kKeys);
    inheriting.inherits_idempotency = true;
    EXPECT_EQ(taken("/A", {exact("/a", kRate), inheriting}), "/a");
}

TEST(Routing, AServiceThatIgnoresOnlyOneDifferenceKeepsItsGuardsToo) {
    const std::vector<Route> routes{exact("/a/b", kRate), prefix("/a", kOps), rest()};
    EXPECT_EQ(taken("/A/b", routes), "/a/b");
    EXPECT_EQ(taken("/A/b/", routes), "400");
    EXPECT_EQ(taken("/A/", {exact("/a", kRate), exact("/A", kOps), rest()}), "400");
    EXPECT_EQ(taken("/a/", {exact("/a", kKeys, {"POST"}), exact("/a", kDeny), rest()}), "/a");
}

TEST(Routing, ARouteThatWouldNotGetItsOwnSpellingTakesNoOther) {
    EXPECT_EQ(taken("/a/", {exact("/a", kOps, {"PUT"}), rest()}), "rest");
    EXPECT_EQ(taken("/a/", {prefix("/"), exact("/a", kOps)}), "/...");
    EXPECT_EQ(taken("/A", {prefix("/a"), exact("/a", kOps), rest()}), "rest");
}

TEST(Routing, ARouteKeepsThePathThatItNames) {
    EXPECT_EQ(taken("/A", {exact("/a", kOps), exact("/A")}), "/A");
    EXPECT_EQ(taken("/a/", {exact("/a", kOps), prefix("/a/")}), "/a");
    EXPECT_EQ(taken("/a/7/", {exact("/a/{id}", kOps), exact("/a/{n}/")}), "/a/{n}/");
    EXPECT_EQ(taken("/a/", {exact("/a", kOps), prefix("/a")}), "/a");
    EXPECT_EQ(taken("/a/", {exact("/a", kOps), exact("/a/", kNone, {"PUT"}), rest()}), "/a");
    EXPECT_EQ(taken("/a/ADMIN", {exact("/a/admin", kOps), exact("/a/{id}")}), "/a/admin");
}

TEST(Routing, AGuardedRedirectDoesNotTakeItsOwnTarget) {
    Route moved = exact("/docs", kRate);
    moved.redirect.emplace().path = "/docs/";
    EXPECT_EQ(taken("/docs/", {moved, rest()}), "rest");
    moved.redirect->path = "/manual";
    EXPECT_EQ(taken("/docs/", {moved, rest()}), "/docs");
}

Route to(const char* cluster, Route route) {
    route.clusters = {{.name = cluster, .weight = 1}};
    return route;
}

TEST(Routing, EachGuardTakesASuffixAndAFrontController) {
    for (const Guard guard : kGuards) {
        for (const Route& route : {exact("/a/b", guard), prefix("/a/b", guard), exact("/{id}/b", guard)}) {
            const std::vector routes{to("app", route), to("app", rest())};
            for (const char* path :
                 {"/a/b.json", "/a/B.x/", "/a/b%2Ex", "/index.php/a/b", "/x.PHP/a/b.xml?q"})
                EXPECT_EQ(taken(path, routes), route.name) << path;
            for (const char* path :
                 {"/a/b.1.js", "/a/bc.json", "/a/.b", "/x/index.php/a/b", "/index.phpx/a/b"})
                EXPECT_EQ(taken(path, routes), "rest") << path;
        }
    }
    EXPECT_EQ(taken("/a.json;v", {exact("/a", kDeny), rest()}), "/a");
    EXPECT_EQ(taken("/a;v.json", {exact("/a", kDeny), rest()}), "400");
}

TEST(Routing, ASuffixStaysWithAnotherClusterAnExactPathOrAnEarlierRoute) {
    EXPECT_EQ(taken("/a.css", {to("app", exact("/a", kOps)), to("files", rest())}), "rest");
    EXPECT_EQ(taken("/a.css", {exact("/a", kDeny), exact("/a.css"), rest()}), "/a.css");
    EXPECT_EQ(taken("/a.css", {exact("/a", kDeny), exact("/{page}")}), "/a");
    EXPECT_EQ(taken("/index.php/a", {exact("/a", kDeny), exact("/index.php/a")}), "/index.php/a");
    EXPECT_EQ(taken("/index.php/a", {prefix("/index.php"), rest(kDeny)}), "/index.php...");
}

Route rewriting(const char* target, Route route) {
    route.rewrite.prefix = target;
    return to("app", std::move(route));
}

TEST(Routing, WithARewriteOnlyTheSameHandlerIsRefused) {
    const Route admin = rewriting("/admin", prefix("/api/admin", kOps));
    EXPECT_EQ(taken("/api/admin.json", {admin, rewriting("/", prefix("/api"))}), "400");
    EXPECT_EQ(taken("/api/admin.json", {admin, rewriting("/v2", prefix("/api"))}), "/api...");
    EXPECT_EQ(taken("/api/admin.json", {admin, to("app", rest())}), "rest");

    const Route script = rewriting("/", prefix("/index.php"));
    EXPECT_EQ(taken("/index.php/admin/7", {to("app", prefix("/admin", kOps)), script}), "400");
    EXPECT_EQ(taken("/index.php/admin/7", {rewriting("/", prefix("/admin", kOps)), script}), "/index.php...");
}

TEST(Routing, ASuffixLosesNoGuard) {
    EXPECT_EQ(taken("/a.x", {to("app", exact("/a", kOps)), to("app", rest(kRate))}), "400");
    EXPECT_EQ(taken("/a.x", {to("app", exact("/a", kKeys)), to("app", rest(kRate))}), "rest");
}

TEST(Routing, NoInterpretationOfAPathHidesAGuard) {
    for (const char* path : {"/a//", "/%61/", "/%41", "/a/.", "/A/b/../"})
        EXPECT_EQ(taken(path, {exact("/a", kOps), rest()}), "/a") << path;
    for (const char* path : {"/a%2F", "/a%252f", "/a/;v", "/a;v/", "/a\\", "/A;v", "/%2541"}) {
        EXPECT_EQ(taken(path, {exact("/a", kOps), rest()}), "400") << path;
        EXPECT_EQ(taken(path, {exact("/a", kOps), rest(kWeb)}), "400") << path;
    }
    EXPECT_EQ(taken("/C+/", {exact("/c%2B", kOps), rest()}), "400");
    EXPECT_EQ(taken("/a/x%2Fy/b", {exact("/a/{id}/b", kOps), rest()}), "400");
    EXPECT_EQ(taken("/a/x%20y/b", {exact("/a/{id}/b", kOps), rest()}), "/a/{id}/b");
    EXPECT_EQ(taken("/a", {exact("/%7Bid%7D"), rest()}), "rest");
}

}  // namespace
}  // namespace outrider::proxy::routing_test
