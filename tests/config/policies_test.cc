// Tests the values, conflicts and warnings of the retry, limit, fault, health check and ejection settings.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "tests/config/config_helpers.h"

namespace outrider::config::policies_test {
namespace {

using testing::ElementsAre;
using testing::HasSubstr;
using testing::IsEmpty;

std::string forwarding(std::string_view lines) {
    return file_with_route("cluster = \"app\"\n" + std::string(lines));
}
std::string retrying(std::string_view keys) {
    return forwarding("retry = { " + std::string(keys) + " }");
}
std::string rate_limiting(std::string_view keys) {
    return forwarding("rate_limit = { " + std::string(keys) + " }");
}
std::string with_cluster(std::string_view lines) {
    return file_with_cluster("endpoints = [\"127.0.0.1:3000\"]\n" + std::string(lines));
}
std::string checking(std::string_view keys) {
    return with_cluster("health = { " + std::string(keys) + " }");
}
std::string responding(std::string_view lines) {
    return "[[listener]]\nname = \"in\"\nlisten = \"127.0.0.1:0\"\n[[route]]\nlistener = \"in\"\nrespond = "
           "{}\n" +
           std::string(lines) + "\n";
}

RouteSettings route_of(const std::string& file) {
    const LoadResult result = parse_text(file);
    EXPECT_TRUE(result.settings) << testing::PrintToString(lines_of(result));
    return result.settings ? result.settings->routes.at(0) : RouteSettings{};
}
ClusterSettings cluster_of(const std::string& file) {
    const LoadResult result = parse_text(file);
    EXPECT_TRUE(result.settings) << testing::PrintToString(lines_of(result));
    return result.settings ? result.settings->clusters.at(0) : ClusterSettings{};
}

TEST(ConfigPolicies, EmptyTablesGiveTheDefaultsOfTheStructs) {
    EXPECT_EQ(route_of(retrying("")).retry, RetrySettings{});
    EXPECT_EQ(cluster_of(checking("")).health, HealthSettings{});
    EXPECT_EQ(cluster_of(with_cluster("outlier = {}")).outlier, OutlierSettings{});
    EXPECT_EQ(cluster_of(with_cluster("limits = {}")).limits, LimitSettings{});
    EXPECT_EQ(cluster_of(with_cluster("pipelining = {}")).pipelining, PipeliningSettings{});
    const RouteSettings plain = route_of(forwarding(""));
    EXPECT_FALSE(plain.retry || plain.rate_limit || plain.fault);
    const ClusterSettings cluster = cluster_of(with_cluster(""));
    EXPECT_FALSE(cluster.health || cluster.outlier || cluster.pipelining);
}

TEST(ConfigPolicies, TheDefaultTimeoutOfACheckFollowsItsIntervalAndItsThreshold) {
    EXPECT_EQ(cluster_of(checking("")).health->timeout, 4500ms);
    EXPECT_EQ(cluster_of(checking("interval = '100ms'")).health->timeout, 700ms);
    EXPECT_EQ(cluster_of(checking("unhealthy_after = 1")).health->timeout, 500ms);
    EXPECT_EQ(cluster_of(checking("interval = '30s'")).health->timeout, 5s);
    EXPECT_EQ(cluster_of(checking("timeout = '1s'")).health->timeout, 1s);
}

TEST(ConfigPolicies, SubTablesBelongToTheRouteAndClusterAboveThem) {
    const LoadResult result = parse_text(R"([[listener]]
name = "in"
listen = "127.0.0.1:0"
[[route]]
listener = "in"
match = { path = "/a" }
cluster = "app"
timeout = "10s"
[route.retry]
attempts = 4
per_try_timeout = "2s"
on = ["5xx", "429", "reset"]
backoff = { base = "1ms", max = "2ms" }
budget = { ratio = 0.5, min_per_second = 7 }
max_body = "1MiB"
[route.rate_limit]
rate = 2.5
key = "header:X-Api-Key"
[[route]]
listener = "in"
cluster = "app"
[[cluster]]
name = "app"
endpoints = ["app:80"]
panic_percent = 30
[cluster.health]
kind = "http"
path = "/healthz"
host = "app.example"
interval = "1s"
timeout = "1s"
unhealthy_after = 5
healthy_after = 1
prober = "all"
[cluster.outlier]
consecutive_failures = 1
ejection = "1s"
max_ejected_percent = 10
[cluster.limits]
max_connections = 4
max_pending = 5
max_requests = 6
hold = "7s"
[cluster.pipelining]
connections = 1
depth = 1024
stall_timeout = "250ms"
)");
    ASSERT_TRUE(result.settings) << testing::PrintToString(lines_of(result));
    EXPECT_THAT(lines_of(result), ElementsAre(HasSubstr("panic_percent: disables limits.hold")));
    const auto& routes = result.settings->routes;
    RetrySettings retry;
    retry.attempts = 4;
    retry.per_try_timeout = 2s;
    retry.on = {.reset = true, .timeout = false, .any_5xx = true, .statuses = {429}};
    retry.backoff_base = 1ms;
    retry.backoff_max = 2ms;
    retry.budget_ratio = 0.5;
    retry.budget_min_per_second = 7;
    retry.max_body = Bytes{1 << 20};
    EXPECT_EQ(routes[0].retry, retry);
    EXPECT_EQ(routes[0].rate_limit,
              (RateLimitSettings{2.5, 3, Selector{Selector::Kind::kHeader, "X-Api-Key"}, 10'000}));
    EXPECT_FALSE(routes[1].retry);
    const ClusterSettings& cluster = result.settings->clusters[0];
    HealthSettings health{.path = "/healthz", .host = "app.example", .interval = 1s, .timeout = 1s};
    health.unhealthy_after = 5;
    health.healthy_after = 1;
    EXPECT_EQ(cluster.health, health);
    EXPECT_EQ(cluster.outlier, (OutlierSettings{1, 1s, 10}));
    EXPECT_EQ(cluster.limits, (LimitSettings{4, 5, 6, 7s}));
    EXPECT_EQ(cluster.pipelining, (PipeliningSettings{1, 1024, 250ms}));
    EXPECT_EQ(cluster.panic_percent, 30u);
}

TEST(ConfigPolicies, RetryOnReplacesTheDefaultSet) {
    const RetryOn none{.reset = false, .timeout = false, .any_5xx = false, .statuses = {}};
    RetryOn expected = none;
    expected.reset = true;
    EXPECT_EQ(route_of(retrying("on = [\"reset\"]")).retry->on, expected);
    expected = none;
    expected.statuses = {400, 503, 599};
    EXPECT_EQ(route_of(retrying("on = [\"599\", \"503\", \"400\", \"503\"]")).retry->on, expected);
}

TEST(ConfigPolicies, ValuesOfRetry) {
    check(retrying,
          {{"attempts = 10", ""},
           {"attempts = 0", "attempts: 0 is out of range (1 to 10)"},
           {"attempts = 11", "11 is out of range"},
           {"per_try_timeout = \"0s\"", ""},
           {"per_try_timeout = 2", "a unit is needed: \"2s\""},
           {"on = []", "warning: route[1].retry.on: is empty: no request is retried"},
           {"on = \"5xx\"", "expected an array of strings"},
           {"on = [503]", "on[1]: expected a string, found an integer"},
           {"on = [\"reset\", \"conect\"]", "route[1].retry.on[2]: 'conect' is not reset, "},
           {"on = [\"conect\"]", "(did you mean 'connect'?)"},
           {"on = [\"5XX\"]", "(did you mean '5xx'?)"},
           {"on = [\"399\"]", "or a status from 400 to 599"},
           {"on = [\"600\"]", "or a status from 400 to 599"},
           {"on = [\"5034\"]", "or a status from 400 to 599"},
           {"on = [\"\"]", "or a status from 400 to 599"},
           {"on = [\"502\", \"502\"]", "warning: route[1].retry.on: '502' is listed twice"},
           {"on = [\"connect\", \"502\"]", "warning: route[1].retry.on: 'connect' has no effect"},
           {"backoff = { base = \"6m\" }", "6m is out of range (0s to 5m)"},
           {"backoff = \"1s\"", "backoff: expected a table"},
           {"backoff = { mx = \"1s\" }", "backoff.mx: unknown key (did you mean 'max'?)"},
           {"budget = { ratio = 1.01 }", "1.01 is out of range (0 to 1)"},
           {"budget = { min_per_second = 1001 }", "1001 is out of range (0 to 1000)"},
           {"budget = { ratio = 0 }", ""},
           {"budget = { ratio = 0, min_per_second = 0 }", "warning: route[1].retry.budget: allows no retry"},
           {"max_body = \"0\"", ""},
           {"max_body = \"2MiB\"", "2MiB is out of range (0B to 1MiB)"},
           {"attempt = 3", "unknown key (did you mean 'attempts'?)"}});
}

TEST(ConfigPolicies, ValuesOfRateLimit) {
    check(rate_limiting,
          {{"rate = 0.001", ""},
           {"rate = 1000000, burst = 1", ""},
           {"", "rate_limit.rate: missing; it is required (rate = 100)"},
           {"rate = 0", "0 is out of range (0.001 to 1000000)"},
           {"rate = inf", "inf is out of range"},
           {"rate = \"5\"", "expected a number"},
           {"rate = 1, burst = 0", "0 is out of range (1 to 1000000)"},
           {"rate = 1, key = \"source\", max_keys = 1", ""},
           {"rate = 1, key = \"header:\"", "'header:' is not a rate limit key"},
           {"rate = 1, key = \"path\"", "(header:NAME, caller or source)"},
           {"rate = 1, key = \"source\", max_keys = 0", "out of range (1 to 1000000)"},
           {"rate = 1, max_keys = 5", "warning: route[1].rate_limit.max_keys: has no effect"}});
    EXPECT_EQ(route_of(rate_limiting("rate = 0.001")).rate_limit->burst, 1u);
    EXPECT_EQ(route_of(rate_limiting("rate = 100.5")).rate_limit->burst, 101u);
    EXPECT_EQ(route_of(rate_limiting("rate = 100, burst = 7")).rate_limit->burst, 7u);
}

TEST(ConfigPolicies, ValuesOfFault) {
    check(forwarding, {{"fault = { percent = 0, abort = 503 }", ""},
                       {"fault = { percent = 101, abort = 503 }", "101 is out of range (0 to 100)"},
                       {"fault = { abort = 399 }", "399 is out of range (400 to 599)"},
                       {"fault = { delay = \"6m\" }", "6m is out of range (0s to 5m)"},
                       {"fault = {}", "route[1].fault: has no effect; set delay"},
                       {"fault = { percent = 5, delay = \"0s\" }", "fault: has no effect"}});
}

TEST(ConfigPolicies, WarnsOfFaultInjection) {
    check(forwarding,
          {{"[route.fault]\ndelay = \"200ms\"", "fault: injects faults into 100% of the requests"},
           {"[route.fault]\npercent = 0.5\nabort = 503", "into 0.5% of the requests"}});
}

TEST(ConfigPolicies, ValuesOfHealth) {
    check(checking, {{"kind = \"tcp\"", ""},
                     {"kind = \"https\"", "'https' is not one of: http, tcp, grpc"},
                     {"service = \"a.B\"", "has no effect without kind = \"grpc\""},
                     {"path = \"healthz\"", "must begin with '/'"},
                     {"host = \"a b\"", "is not a host or host:port"},
                     {"interval = \"9ms\"", "9ms is out of range (10ms to 1h)"},
                     {"timeout = \"0s\"", "0s is out of range (1ms to 1h)"},
                     {"unhealthy_after = 101", "out of range (1 to 100)"},
                     {"healthy_after = 0", "out of range (1 to 100)"},
                     {"prober = \"all\"", ""},
                     {"prober = \"shared\"", "health.prober: 'shared' needs [gossip]"},
                     {"prober = \"al\"", "'al' is not one of: all, shared (did you mean 'all'?)"}});
}

TEST(ConfigPolicies, ValuesOfOutlierAndLimits) {
    check(with_cluster, {{"outlier = { max_ejected_percent = 0 }", ""},
                         {"outlier = { max_ejected_percent = 101 }", "out of range (0 to 100)"},
                         {"outlier = { max_ejected_percent = 0.5 }", "expected an integer, found a number"},
                         {"outlier = { consecutive_failures = 0 }", "out of range (1 to 1000)"},
                         {"outlier = { ejection = \"0s\" }", "out of range (1ms to 1d)"},
                         {"limits = { max_pending = 0, max_requests = 0 }", ""},
                         {"limits = { max_connections = 1000001 }", "out of range (0 to 1000000)"},
                         {"limits = { hold = \"6m\" }", "6m is out of range (0s to 5m)"},
                         {"pipelining = { connections = 0 }", "out of range (1 to 64)"},
                         {"pipelining = { connections = 65 }", "out of range (1 to 64)"},
                         {"pipelining = { depth = 1025 }", "out of range (1 to 1024)"},
                         {"pipelining = { stall_timeout = \"0s\" }", "out of range (1ms to 1h)"},
                         {"panic_percent = 101\noutlier = {}", "101 is out of range (0 to 100)"},
                         {"outliers = {}", "unknown key (did you mean 'outlier'?)"}});
}

TEST(ConfigPolicies, ContradictionsOnARoute) {
    check(
        forwarding,
        {{"timeout = \"1s\"\nretry = { per_try_timeout = \"2s\" }",
          "f.toml:9:29: route[1].retry.per_try_timeout: 2s is above the route's timeout (1s)"},
         {"timeout = \"1s\"\nretry = { per_try_timeout = \"1s\" }", ""},
         {"timeout = \"0s\"\nretry = { per_try_timeout = \"20m\" }", ""},
         {"retry = { per_try_timeout = \"6m\" }", ""},
         {"retry = { backoff = { base = \"2s\", max = \"1s\" } }",
          "f.toml:8:30: route[1].retry.backoff.base: 2s is above max (1s)"},
         {"retry = { backoff = { base = \"2s\" } }", "backoff.base: 2s is above max (250ms, the default)"},
         {"retry = { backoff = { max = \"2ms\" } }", "backoff.max: 2ms is below base (25ms, the default)"},
         {"retry = { attempts = 1, budget = { ratio = 0.1 } }", "retry.budget: a budget has no effect"},
         {"retry = { attempts = 1, backoff = {} }", "retry.backoff: a backoff has no effect"},
         {"retry = { attempts = 1, per_try_timeout = \"1s\" }",
          "per_try_timeout: a timeout for each attempt"},
         {"retry = { attempts = 1 }", "warning: route[1].retry.attempts: 1 allows only the first attempt"}});
}

TEST(ConfigPolicies, SettingsThatNeedAClusterAreRefusedWithoutOne) {
    check(responding,
          {{"retry = {}", "route[1].retry: retries requests to a cluster; this route has no cluster"},
           {"upgrade_with_body = true", "route[1].upgrade_with_body: forwards upgrades to a cluster"},
           {"observe_duplicates = true", "route[1].observe_duplicates: counts requests that reach a cluster"},
           {"buffer_body = \"1MiB\"", "route[1].buffer_body: buffers request bodies for a cluster"},
           {"rate_limit = { rate = 5 }", ""},
           {"fault = { abort = 503 }", "warning: route[1].fault: injects"}});
}

TEST(ConfigPolicies, ContradictionsOnACluster) {
    check(with_cluster,
          {{"health = { timeout = \"3s\" }", ""},
           {"health = { kind = \"tcp\", path = \"/\" }", "health.path: has no effect with kind = \"tcp\""},
           {"health = { kind = \"tcp\", host = \"a\" }", "health.host: has no effect with kind = \"tcp\""},
           {"limits = { max_pending = 0, hold = \"1s\" }", "limits.hold: requires max_pending above 0"},
           {"limits = { max_pending = 0, hold = \"0s\" }", ""},
           {"pipelining = {}\nprotocol = \"http2\"", "protocol: HTTP/2 already multiplexes requests"},
           {"panic_percent = 50", "warning: cluster[1].panic_percent: has no effect"},
           {"panic_percent = 0", ""},
           {"panic_percent = 50\nhealth = {}", ""},
           {"panic_percent = 50\noutlier = {}", ""},
           {"panic_percent = 50\nhealth = {}\nlimits = { hold = \"1s\" }",
            "warning: cluster[1].panic_percent: disables limits.hold"},
           {"limits = { hold = \"5m\" }", ""}});
    const std::string shorter = with_cluster("limits = { hold = \"2m\" }");
    const std::string cluster = "cluster = \"app\"\n";
    std::string text = shorter;
    text.insert(text.find(cluster) + cluster.size(), "timeout = \"1m\"\n");
    EXPECT_THAT(lines_of(parse_text(text)),
                ElementsAre(HasSubstr(
                    "cluster[1].limits.hold: route 'route-1' times out first, after 1m (timeout)")));
}

// A setting with an invalid value keeps its default. The user did not write that default, so the conflict
// checks ignore it.
TEST(ConfigPolicies, InvalidValueIsNotAlsoReportedAsAConflict) {
    check(forwarding, {{"timeout = \"1x\"\nretry = { per_try_timeout = \"10m\" }", "timeout: '1x'"},
                       {"retry = { backoff = { base = \"1x\", max = \"1ms\" } }", "backoff.base: '1x'"},
                       {"fault = { delay = \"1x\" }", "fault.delay: '1x'"}});
}

std::string three_workers(std::string_view lines) {
    return "[runtime]\nworkers = 3\n" + with_cluster(lines);
}

TEST(ConfigPolicies, WarnsWhenPerWorkerShareIsBelowOne) {
    check(three_workers, {{"[cluster.limits]\nmax_connections = 2",
                           "f.toml:14:19: warning: cluster[1].limits.max_connections: 2 for 3 workers "
                           "(runtime.workers): each worker gets at least one, which makes 3 in total"},
                          {"limits = { max_connections = 3 }", ""},
                          {"limits = { max_connections = 0 }", ""}});
    // The number of cores is unknown at this point, so there is no warning.
    check(with_cluster, {{"limits = { max_connections = 1 }", ""}});
}

TEST(ConfigPolicies, EverySectionOfTheFullFileIsRight) {
    const LoadResult result = load_file(OUTRIDER_CORPUS "/full.toml");
    EXPECT_TRUE(result.settings);
    EXPECT_THAT(lines_of(result), ElementsAre(HasSubstr("fault: injects faults into 1% of the requests")));
}

}  // namespace
}  // namespace outrider::config::policies_test
