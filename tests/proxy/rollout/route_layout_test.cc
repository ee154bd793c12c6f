#include "proxy/rollout/route_layout.h"

#include <set>

#include <gtest/gtest.h>

#include "config/load.h"

namespace outrider::proxy::route_layout_test {
namespace {

// Each element of `routes` contains the settings of one route.
rollout::RouteLayout layout_with(const std::vector<std::string>& routes, const std::string& secret = "") {
    std::string text = "[[listener]]\nname = 'in'\nlisten = '127.0.0.1:80'\n";
    for (const std::string& route : routes)
        text += "[[route]]\nlistener = 'in'\n" + route + "\n";
    const auto environment = [&](const std::string&) { return std::optional(secret); };
    const config::ParsedFile file = config::parse_file(text, "file", environment, "host");
    return layout_of(file.loaded.settings.value(), config::Variables(file.document, environment));
}

bool first_is_meant(std::vector<std::string> routes) {
    routes.emplace_back("respond = {}");
    return layout_with(routes).routes.at("in/route-1").meant_to_redirect;
}

TEST(RouteLayout, ARouteKeepsItsIdWhenItIsRenamedOrShifted) {
    const auto before = layout_with({"match.path = '/pay'\nrespond = {}", "respond = {}"});
    const auto renamed =
        layout_with({"name = 'pay'\nmatch.path = '/pay'\nrespond.status = 500", "respond = {}"});
    const auto shifted =
        layout_with({"match.path = '/new'\nrespond = {}", "match.path = '/pay'\nrespond = {}"});
    const rollout::RouteId pay = before.routes.at("in/route-1").id;
    EXPECT_EQ(renamed.routes.at("in/pay").id, pay);
    EXPECT_EQ(renamed.hash, before.hash);
    EXPECT_EQ(shifted.routes.at("in/route-2").id, pay);
    EXPECT_NE(shifted.routes.at("in/route-1").id, pay);
    EXPECT_NE(shifted.hash, before.hash);
    EXPECT_EQ(before.routes.at("in/(no route)").id, rollout::kUnrouted);
}

TEST(RouteLayout, RoutesThatMatchDifferentRequestsHaveDifferentIds) {
    std::set<rollout::RouteId> ids;
    for (const std::string match :
         {"", "match.host = 'a.example'", "match.path = '/a'", "match.path_prefix = '/a'",
          "match.methods = ['POST']", "match.headers.x-a = '1'", "match.headers.x-a = '2'",
          "match.headers.x-b = '1'"}) {
        const auto layout = layout_with({match + "\nrespond = {}"});
        EXPECT_TRUE(ids.insert(layout.routes.at("in/route-1").id).second) << match;
    }

    const auto two_listeners =
        layout_with({"respond = {}\n[[listener]]\nname = 'out'\nlisten = '127.0.0.1:81'\n"
                     "[[route]]\nlistener = 'out'\nname = 'other'\nrespond = {}"});
    EXPECT_NE(two_listeners.routes.at("out/other").id, two_listeners.routes.at("in/route-1").id);
}

TEST(RouteLayout, AnIdDoesNotDependOnTheValueOfAVariable) {
    const std::string route = "match.headers.x-token = '${TOKEN}'\nrespond = {}";
    EXPECT_EQ(layout_with({route}, "hunter2").hash, layout_with({route}, "swordfish").hash);
}

TEST(RouteLayout, TerminatingRedirectIsIntended) {
    EXPECT_TRUE(first_is_meant({"match.path = '/a'\nredirect.path = '/b'"}));
    EXPECT_TRUE(first_is_meant({"match.path_prefix = '/a'\nredirect.prefix = '/ab'"}));
    EXPECT_TRUE(first_is_meant({"match.path = '/a'\nredirect.host = 'elsewhere.example'"}));
    EXPECT_TRUE(first_is_meant({"match.host = 'a.example'\nredirect.host = 'www.a.example'"}));
    EXPECT_TRUE(first_is_meant({"match.headers.x-forwarded-proto = 'http'\nredirect.scheme = 'https'"}));
    EXPECT_TRUE(first_is_meant({"match.methods = ['POST']\nredirect = { status = 303, path = '/b' }"}));
}

TEST(RouteLayout, RedirectLoopIsNotIntended) {
    EXPECT_FALSE(first_is_meant({"match.path_prefix = '/a/{a_long_name}'\nredirect.prefix = '/a/1'"}));
    EXPECT_FALSE(first_is_meant({"match.path = '/a'\nredirect.scheme = 'http'"}));
    EXPECT_FALSE(first_is_meant({"match.path = '/a'\nredirect.scheme = 'https'"}));
    EXPECT_FALSE(first_is_meant({"match.path_prefix = '/a'\nredirect.prefix = '/a/v2'"}));
    EXPECT_FALSE(first_is_meant({"match.host = 'a.example'\nredirect.host = 'a.example'"}));
    EXPECT_FALSE(first_is_meant({"match.host = '[::1]'\nredirect.host = '[::1]'"}));
    EXPECT_FALSE(first_is_meant(
        {"match.path = '/a'\nredirect.path = '/b/c'", "match.path_prefix = '/b'\nredirect.path = '/a'"}));
}

// Returns settings in which the groups `a` and `b` each guard a route to the cluster of the same name.
config::Settings two_groups() {
    config::Settings out;
    out.routes.emplace_back().match.path = "/a/open";
    for (const std::string name : {"a", "b"}) {
        out.leadership.emplace_back().name = name;
        out.clusters.emplace_back().name = name;
        config::RouteSettings& route = out.routes.emplace_back();
        route.match.path_prefix = "/" + name;
        route.leader_guard = name;
        route.clusters = {{.name = name, .weight = 1}};
    }
    return out;
}

TEST(ChangedRoutes, AreNewOrDifferOrHaveAClusterThatDiffers) {
    const auto environment = [](const std::string&) { return std::optional<std::string>(); };
    const config::Variables variables(config::parse_file("", "file", environment, "host").document,
                                      environment);
    config::Settings after = two_groups();
    const auto changed = [&] { return changed_routes(two_groups(), after, variables).size(); };
    after.routes[1].name = "renamed";
    EXPECT_EQ(changed(), 0U);
    after.routes[0].rewrite.prefix = "/v2";
    EXPECT_EQ(changed(), 1U);
    after.clusters[1].endpoints.emplace_back();
    EXPECT_EQ(changed(), 2U);
    after.routes.emplace(after.routes.begin())->match.path = "/new";
    EXPECT_EQ(changed(), 3U);
}

TEST(ChangedGroups, AreThoseWhoseRouteOrClusterDiffers) {
    config::Settings after = two_groups();
    after.routes[0].rewrite.prefix = "/v2";
    after.routes[1].name = "renamed";
    after.clusters.emplace_back().name = "other";
    EXPECT_EQ(changed_groups(two_groups(), after), rollout::Lines{});
    after.clusters[1].endpoints.emplace_back();
    EXPECT_EQ(changed_groups(two_groups(), after), rollout::Lines{"b"});
    after.routes[1].rewrite.prefix = "/v2";
    EXPECT_EQ(changed_groups(two_groups(), after), (rollout::Lines{"a", "b"}));
}

TEST(ChangedGroups, IncludeOneThatInheritsTheRequestsOfARemovedRoute) {
    config::Settings after = two_groups();
    after.routes.erase(after.routes.begin());
    EXPECT_EQ(changed_groups(two_groups(), after), rollout::Lines{"a"});
}

}  // namespace
}  // namespace outrider::proxy::route_layout_test
