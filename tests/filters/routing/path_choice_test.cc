// Tests which spelling of a path is sent upstream. tests/fuzz/path_fuzz.cc checks the same rule with an
// oracle.
#include "filters/routing/path_choice.h"

#include <initializer_list>
#include <string>
#include <vector>

#include <gtest/gtest.h>

#include "filters/routing/balancer.h"
#include "tests/filters/routing/linear_routes.h"

namespace outrider::filters::path_choice_test {
namespace {

using Routes = std::vector<PathRoute>;
const Routes kGuarded = {{.prefix = "/admin"}, {.path = "/files/secret"}, {}};

std::string chosen(const std::string& path, const Routes& routes = kGuarded) {
    const Result<std::string> result = choose_path_among(path, routes);
    return result ? *result : "refused";
}

void expect_unchanged(const Routes& routes, std::initializer_list<std::string> paths) {
    for (const std::string& path : paths)
        EXPECT_EQ(chosen(path, routes), path);
}

void expect_refused(const Routes& routes, std::initializer_list<std::string> paths) {
    for (const std::string& path : paths)
        EXPECT_EQ(chosen(path, routes), "refused") << path;
}

TEST(PathChoice, UnambiguousPathPassesUnchanged) {
    expect_unchanged(kGuarded, {"/@scope%2fname", "/bucket/a//b", "/queues/%2F/jobs", "/users/CORP%5Cann",
                                "/a\\b", "/items/7%3Apurge", "/cart;jsessionid=1", "/;a", "/admin/a%2Fb;c",
                                "/.well-known/a", "/a/...", "/sale/50%", "/a%252Fb", "/%252561dmin"});
}

TEST(PathChoice, OtherPathsAreNormalized) {
    for (const std::string path : {"/%61dmin", "//admin", "/x/../admin", "/x/%2e%2E/admin", "/./admin"})
        EXPECT_EQ(chosen(path), "/admin") << path;
    EXPECT_EQ(chosen("/files//secret"), "/files/secret");
    EXPECT_EQ(chosen("//host/a"), "/host/a");
    EXPECT_EQ(chosen("/a/b/.."), "/a/");
}

TEST(PathChoice, NoInterpretationReachesAnotherRoute) {
    expect_refused(kGuarded, {"/admin;x", "/admin%3Bx", "/admin%253bx", "/admin%2fx", "/admin%252Fx",
                              "/admin\\x", "/admin%255cx", "/%2561dmin", "/%25%36%31dmin", "/%u0061dmin",
                              "/files;a/secret", "/files/;a/secret", "/files/secret;a", "/x/../admin;x"});
}

TEST(PathChoice, OnlyACompleteUnicodeEscapeIsAmbiguous) {
    expect_unchanged(kGuarded, {"/sale/50%up", "/a%u006"});
    expect_refused(kGuarded, {"/%U0061dmin", "/%25u0061dmin"});
}

TEST(PathChoice, ARouteWithEscapesIsNotEvadedWithoutThem) {
    const Routes routes = {{.prefix = "/c%2B%2B"}, {}};
    expect_unchanged(routes, {"/c%2B%2B/x", "/c/x"});
    expect_refused(routes, {"/c++/x", "/c+%2B/x"});
}

// Tomcat removes the parameters and then decodes. Other servers decode first.
TEST(PathChoice, TheStepsCombineInEveryOrder) {
    expect_refused(kGuarded, {"/files;a%252Fb/secret", "/files%253Ba%252Fsecret", "/files;a%255Cb/secret",
                              "/files;a%255Csecret"});
}

TEST(PathChoice, NoInterpretationHasADotSegmentANulOrAHost) {
    expect_refused(kGuarded, {"/x/..%2fy", "/x/..;/y", "/x/..%3B/admin", "/x/%252e%252e/admin", "/x/%252e",
                              "/x%00", "/admin%2500", "/%2fhost/admin", "/;a/host/admin", "/\\host"});
}

TEST(PathChoice, APathWithoutARouteMustHaveNoneInAnyInterpretation) {
    const Routes routes = {{.prefix = "/api"}};
    expect_unchanged(routes, {"/other%2Fx"});
    expect_refused(routes, {"/api;x"});
}

TEST(PathChoice, ARouteWithEscapesOwnsTheDecodedPathToo) {
    const Routes routes = {{.prefix = "/caf%C3%A9"}, {.path = "/a%20b"}, {}};
    expect_unchanged(routes, {"/caf%C3%A9/a%2Fb", "/a%20b"});
    EXPECT_EQ(chosen("/caf%c3%a9", routes), "/caf%C3%A9");
    expect_refused(routes, {"/a%2520b", "/a%20b;x"});
}

TEST(PathChoice, ARewriteCannotUncoverAHost) {
    const Routes routes = {{.prefix = "/old", .strips_prefix = true}};
    expect_unchanged(routes, {"/old/a%2Fb", "/old/a//b"});
    EXPECT_EQ(chosen("/old//host", routes), "/old/host");
    expect_refused(routes, {"/old/%2Fhost", "/old/;a/host"});
}

TEST(PathChoice, AllInterpretationsPickOneRange) {
    const std::vector<std::string> starts = {"", "m"};
    const Routes routes = {{.range_segment = 2, .range_starts = starts}};
    expect_unchanged(routes, {"/k/%6D", "/k/a%2Fz", "/k/z;a", "/k/%C3%A9", "/k/a//z"});
    EXPECT_EQ(chosen("/k//z", routes), "/k/z");
    expect_refused(routes, {"/k%2Fa/z", "/k/%256D", "/k/;a/z", "/k%252Fa/z"});
}

TEST(PathChoice, AllInterpretationsPickOnePartition) {
    const Routes routes = {{.partition_segment = 2, .partitions = 64}};
    ASSERT_NE(key_hash("7") % 64, key_hash("7;a") % 64);
    expect_unchanged(routes, {"/k/j%C3%BCrgen", "/k/a%20b", "/k/100%25", "/k/7/a%2Fb;c"});
    expect_refused(routes, {"/k/7;a", "/k/7%3Ba"});
}

TEST(PathChoice, TheNumberOfInterpretationsIsBounded) {
    const std::string crafted = "/x/a;b\\c//d%3Be%5Cf%2F%2Fg/h%253Bi%255Cj%252F%252Fk";
    const std::string padding(8000, 'a');
    expect_unchanged(kGuarded, {crafted, "/" + padding + "/a%2Fb//c;d"});
    expect_refused(kGuarded, {"/" + padding + crafted});
}

}  // namespace
}  // namespace outrider::filters::path_choice_test
