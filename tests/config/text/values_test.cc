// Tests the syntax and range of every setting, with one row per case.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "config/text/syntax.h"
#include "tests/config/config_helpers.h"

namespace outrider::config::values_test {
namespace {

using testing::ElementsAre;
using testing::HasSubstr;

std::string before_smallest(std::string_view lines) {
    return std::string(lines) + "\n" + smallest_file();
}

TEST(ConfigValues, OfTheProcess) {
    check(before_smallest,
          {{"node.name = \"ledger-0.ledger\"", ""},
           {"node.name = \"\"", ""},
           {"node.name = \"a b\"", "node.name: 'a b' is not a valid name"},
           {"node.address = \"::1\"", ""},
           {"node.address = \"[::1]\"", ""},
           {"node.address = \"10.0.0.1:80\"", "is not a host"},
           {"node.address = \"10.0.0.256\"", "is not a host"},
           {"node = 5", "node: expected a table, found an integer"},
           {"runtime.workers = 256", ""},
           {"runtime.workers = 257", "257 is out of range (0 to 256)"},
           {"runtime.workers = -1", "-1 is out of range"},
           {"runtime.workers = 1.5", "expected an integer, found a number"},
           {"runtime.max_connections = 0", "0 is out of range (1 to 1000000)"},
           {"admin.listen = \"127.0.0.1:0\"", ""},
           {"admin.listen = \"*:9901\"", "(0.0.0.0:9901 listens on every IPv4 address)"},
           {"admin.listen = \":9901\"", "is missing the address to listen on"},
           {"admin.listen = \"example.com:9901\"", "must be an IP address or localhost"},
           {"admin.listen = \"127.0.0.1\"", "is missing a port (0 to 65535)"},
           {"admin.listen = \"unix:/run/outrider/admin.sock\"", ""},
           {"admin.listen = \"unix:admin.sock\"", "is not a Unix socket"},
           {"admin.listen = \"unix:/run/\"", "is not a Unix socket"},
           {"admin.listen = \"unix:/" + std::string(107, 'a') + "\"", "the path at most 107 bytes"},
           {"admin.status_listen = \"[::]:9902\"", ""},
           {"admin.status_listen = \"::1:9902\"", "put an IPv6 address in brackets"},
           {"log.level = \"warning\"", ""},
           {"log.level = \"warn\"", "(did you mean 'warning'?)"},
           {"log.access = \"off\"", ""},
           {"log.access = \"/var/log/access.log\"", ""},
           {"log.access = \"stdou\"", "(did you mean 'stdout'?)"},
           {"log.access = \"/var/log/\"", "is not a file path"},
           {"log.access = \"\"", "is not \"stdout\", \"off\" or a file path"},
           {"log.access_format = \"JSON\"", "(did you mean 'json'?)"},
           {"drain.timeout = \"0s\"", ""},
           {"drain.timeout = \"-1s\"", "is not a duration"},
           {"drain.delay = \"25h\"", "25h is out of range (0s to 1d)"},
           {"drain.delay = 1979-05-27", "found a date or time"}});
}

TEST(ConfigValues, OfTraces) {
    const auto table = [](std::string_view keys) {
        return "trace = {" + std::string(keys) + "}\n" + smallest_file();
    };
    check(table, {{"endpoint = \"collector:4318\", sample = 1", ""},
                  {"endpoint = \"http://collector:4318\"", "trace.endpoint"},
                  {"endpoint = \"collector:4318\", sample = 1.5", "out of range (0 to 1)"},
                  {"sample = 0.5", "trace.endpoint"}});
}

TEST(ConfigValues, OfAListener) {
    check(file_with_listener,
          {{"header_timeout = \"10ms\"", ""},
           {"header_timeout = \"9ms\"", "9ms is out of range (10ms to 1d)"},
           {"idle_timeout = \"0s\"", "out of range"},
           {"body_idle_timeout = true", "expected a duration such as \"250ms\", found a boolean"},
           {"min_body_rate = \"0\"", ""},
           {"min_read_rate = 500", "a unit is needed: \"500B\""},
           {"max_header_bytes = \"2MiB\"", "2MiB is out of range (1KiB to 1MiB)"},
           {"max_header_bytes = \"1023B\"", "out of range"},
           {"max_headers = 1001", "out of range (1 to 1000)"},
           {"max_target_bytes = \"64KiB\"", "warning: listener[1].max_target_bytes: is more than"},
           {"max_body_bytes = \"1GiB\"", ""},
           {"max_pipelined = 0", "out of range (1 to 256)"},
           {"half_close = true", ""},
           {"half_close = \"yes\"", "expected true or false, found a string"},
           {"trust_forwarded = true", ""},
           {"trust_forwarded = ['10.0.0.0/8', '::1', 'unix:']", ""},
           {"trust_forwarded = '10.0.0.0/8'", "expected true, false or an array of strings"},
           {"trust_forwarded = ['10.0.0.0/33']", "is not a network"},
           {"trust_forwarded = ['balancer']", "is not a network"},
           {"trust_forwarded = ['10.1.2.3/8']", "write '10.0.0.0/8'"}});
}

TEST(ConfigValues, OfARoutesMatch) {
    check(file_with_route,
          {{"cluster = \"app\"\nmatch = {}", ""},
           {"cluster = \"app\"\nmatch = { host = \"*.Example.com\" }", ""},
           {"cluster = \"app\"\nmatch = { host = \"[::1]\" }", ""},
           {"cluster = \"app\"\nmatch = { host = \"*\" }", "omit this setting to match every host"},
           {"cluster = \"app\"\nmatch = { host = \"a.example:80\" }", "must not include a port"},
           {"cluster = \"app\"\nmatch = { host = \"a.*.example\" }", "is not a valid host pattern"},
           {"cluster = \"app\"\nmatch = { host = \"*.10.0.0.1\" }", "is not a valid host pattern"},
           {"cluster = \"app\"\nmatch = { host = \"http://a.example\" }",
            "; write 'a.example', without 'http://'"},
           {"cluster = \"app\"\nmatch = { path = \"/orders/*\" }",
            "warning: route[1].match.path: '/orders/*' has a placeholder that only matches literally; to "
            "match any one segment, write \"/orders/{id}\"; to match every path below it, write path_prefix "
            "= \"/orders\""},
           {"cluster = 'app'\nmatch.path = '/carts/{cart_id}/items:add'", ""},
           {"cluster = 'app'\nmatch.path = '/carts/*/pay'", "write \"/carts/{id}/pay\""},
           {"cluster = 'app'\nmatch.path_prefix = '/carts/:cart/'", "write \"/carts/{cart}/\""},
           {"cluster = 'app'\nmatch.path = '/<int:n>/{n}.json'", "write \"/{id}/{id}\""},
           {"cluster = 'app'\nrewrite.prefix = '/{id}'", "would be sent literally"},
           {"redirect.path = '/new/{id}'", "would be sent literally"},
           {"cluster = 'app'\nmatch.path = '/{id}'\nbatch = { format = 'lines', path = '/all' }",
            "does not see the path of each request"},
           {"cluster = \"app\"\nmatch = { path_prefix = \"/*\" }", "write path_prefix = \"/\""},
           {"cluster = \"app\"\nmatch = { path_prefix = \"/a//b/../c\" }",
            "warning: route[1].match.path_prefix: '/a//b/../c' matches no request: paths are normalized "
            "before matching, and this one becomes '/a/c'"},
           {"cluster = \"app\"\nmatch = { path = \"/a%2Fb\" }",
            "matches no request: such paths are rejected with 400"},
           {"cluster = \"app\"\nmatch = { path = \"/a;b\" }", "set normalize_path = true"},
           {"cluster = \"app\"\nmatch = { path = \"pay\" }", "must begin with '/'"},
           {"cluster = \"app\"\nmatch = { path = \"/pay?x=1\" }", "without '?'"},
           {"cluster = \"app\"\nmatch = { path = \"/a b\" }", "percent-encoded"},
           {"cluster = \"app\"\nmatch = { path_prefix = \"/\u00e4\" }", "percent-encoded"},
           {"cluster = \"app\"\nmatch = { path = \"/a\", path_prefix = \"/b\" }", "are mutually exclusive"},
           {"cluster = \"app\"\nmatch = { methods = [\"GET\", \"PROPFIND\"] }", ""},
           {"cluster = \"app\"\nmatch = { methods = [] }", "match.methods: is empty"},
           {"cluster = \"app\"\nmatch = { methods = [\"GET\", 5] }", "methods[2]: expected a string"},
           {"cluster = \"app\"\nmatch = { methods = [\"CONNECT\"] }", "CONNECT is not supported"},
           {"cluster = \"app\"\nmatch = { methods = \"GET\" }", "expected an array of strings"},
           {"cluster = \"app\"\nmatch = { headers = { \"X A\" = \"1\" } }", "is not a header name"},
           {"cluster = \"app\"\nmatch = { headers = { X-A = \"1\", x-a = \"2\" } }", "is listed twice"},
           {"cluster = \"app\"\nmatch = { headers = { Host = \"a\" } }",
            "cannot be matched here; use match.host"},
           {"cluster = \"app\"\nmatch = { headers = { X-A = \"a\\nb\" } }", "control characters"},
           {"cluster = \"app\"\nmatch = { paths = \"/a\" }", "(did you mean 'path'?)"}});
}

TEST(ConfigValues, OfARoutesTarget) {
    check(file_with_route,
          {{"cluster = \"app\"\nrespond = { status = 404 }",
            "only one of cluster, clusters, ranges, respond and redirect may be set (found: "
            "cluster, respond)"},
           {"clusters = [{ name = \"app\", weight = 1000000 }]", ""},
           {"clusters = []", "clusters: is empty"},
           {"clusters = [{ name = \"app\", weight = 0 }]", "at least one weight must be above 0"},
           {"clusters = [{ name = \"app\" }, { name = \"app\" }]", "is listed twice"},
           {"clusters = [{ name = \"app\", weight = -1 }]", "clusters[1].weight: -1 is out of range"},
           {"clusters = [{ name = \"app\" }, { name = \"ap\" }]",
            "route[1].clusters[2].name: there is no cluster named 'ap' (did you mean 'app'?)"},
           {"cluster = \"app\"\ntimeout = \"0s\"", ""},
           {"cluster = \"app\"\ntimeout = \"31d\"", "31d is out of range (0s to 30d)"},
           {"cluster = \"app\"\nname = \"with space\"", "is not a valid name"},
           {"cluster = \"app\"\nrewrite = { prefix = \"/v2\", host = \"b.example:81\" }", ""},
           {"cluster = \"app\"\nrewrite = { prefix = \"v2\" }", "must begin with '/'"},
           {"cluster = \"app\"\nrewrite = { host = \"b example\" }", "is not a host or host:port"},
           {"cluster = \"app\"\nfault = { abort = 503, percent = 0.5 }", "injects faults into 0.5%"},
           {"cluster = \"app\"\nfault = { abort = 503, percent = 101 }", "101 is out of range (0 to 100)"},
           {"cluster = \"app\"\nfault = { abort = 503, percent = nan }", "nan is out of range"},
           {"cluster = \"shadow\"", "there is no cluster named 'shadow'; add a [[cluster]] with that name"}});
}

std::string responding(std::string_view lines) {
    return "[[listener]]\nname = \"in\"\nlisten = \"127.0.0.1:0\"\n[[route]]\nlistener = \"in\"\n" +
           std::string(lines) + "\n";
}

TEST(ConfigValues, OfARouteWithADirectResponse) {
    check(responding,
          {{"respond = {}", ""},
           {"respond = { status = 204 }", ""},
           {"respond = { status = 204, body = \"x\" }", "a response with status 204 cannot have a body"},
           {"respond = { status = 199 }", "199 is out of range (200 to 599)"},
           {"respond = { content_type = \"\" }", "must not be empty"},
           {"respond = { content_type = \"a\\r\\nb\" }", "control characters"},
           {"redirect = { scheme = \"https\" }", ""},
           {"redirect = { prefix = \"/v2\", keep_query = false, status = 302 }", ""},
           {"redirect = {}", "would redirect to the same URL"},
           {"redirect = { status = 304, path = \"/\" }", "304 is not a redirect"},
           {"redirect = { status = 200, path = \"/\" }", "200 is out of range"},
           {"redirect = { path = \"/\", prefix = \"/\" }", "are mutually exclusive"},
           {"redirect = { scheme = \"ftp\" }", "is not http or https"},
           {"redirect = { path = \"/\" }\nrewrite = { prefix = \"/\" }", "this route has no cluster"},
           {"", "route[1]: a route needs one of cluster, clusters, ranges, respond or redirect"}});
}

TEST(ConfigValues, OfHeaderRules) {
    const auto make = [](std::string_view rules) {
        return file_with_route("cluster = \"app\"\nheaders = { request = " + std::string(rules) + " }");
    };
    check(make, {{"{ set = {}, remove = [] }", ""},
                 {"{ set = { X-A = \"\" }, add = { X-B = [\"1\", \"2\"], X-C = \"3\" } }", ""},
                 {"{ set = { X-A = [\"1\"] } }", "expected a string, found an array"},
                 {"{ add = { X-A = 1 } }", "expected a string or an array of strings"},
                 {"{ set = { X-A = \"a\\rb\" } }", "control characters"},
                 {"{ set = { X-A = \" a\" } }", "white space"},
                 {"{ set = { \"X:A\" = \"a\" } }", "is not a header name"},
                 {"{ set = { X-A = \"1\", X-a = \"2\" } }", "is listed twice"},
                 {"{ set = { host = \"a\" } }", "use rewrite = { host"},
                 {"{ replace = {} }", "unknown key"}});
    for (const char* name : {"Connection", "Content-Length", "transfer-encoding", "TE", "Trailer", "Upgrade",
                             "Keep-Alive", "Proxy-Connection"}) {
        check(make, {{"{ remove = [\"" + std::string(name) + "\"] }", "rules cannot change it"},
                     {"{ set = { " + std::string(name) + " = \"x\" } }", "rules cannot change it"}});
    }
}

TEST(ConfigValues, OfACluster) {
    check(file_with_cluster,
          {{"endpoints = [\"10.0.0.1:80\", \"[fe80::1]:80\", \"app.default.svc:80\", \"a_b:80\"]", ""},
           {"endpoints = []", "endpoints: is empty"},
           {"endpoints = [\"app\"]", "is missing a port (1 to 65535)"},
           {"endpoints = [\"app:0\"]", "has an invalid port"},
           {"endpoints = [\"http://app:80/x\"]", "; write 'app:80', without 'http://' and without a path)"},
           {"endpoints = [\"3000\"]", "put a host before the port, such as 127.0.0.1:8080"},
           {"endpoints = [\"-a:80\"]", "is not an address"},
           {"endpoints = [\"1.2.3:80\"]", "is not an address"},
           {"endpoints = [\"a:80\", \"a:80\"]", "warning: cluster[1].endpoints: a:80 is listed twice"},
           {"", "a cluster needs endpoints"},
           {"endpoints = [\"a:80\"]\ndiscover = \"dns:a:80\"", "are mutually exclusive"},
           {"discover = \"dns:a.example:80\"", ""},
           {"discover = \"dns:a.example\"", "is missing a port"},
           {"discover = \"dns:10.0.0.1:80\"", "list it under endpoints"},
           {"discover = \"gossip:ledger\"", "needs [gossip]"},
           {"discover = \"registry:ledger\"", "needs [control]"},
           {"discover = \"kubernetes:ledger:http\"", ""},
           {"discover = \"kubernetes:ledger.shop:80\"", ""},
           {"discover = \"kubernetes:ledger\"", "is missing a port"},
           {"discover = \"kubernetes:ledger:\"", "is missing a port"},
           {"discover = \"kubernetes::80\"", "is not a Service"},
           {"discover = \"kubernetes:ledger.:80\"", "is not a Service"},
           {"discover = \"kubernetes:ledger.shop.svc:80\"", "without .svc"},
           {"discover = \"kubernetes:a&watch=1:80\"", "is not a Service"},
           {"discover = \"kubernetes:ledger:0\"", "is not a port"},
           {"discover = \"kubernetes:ledger:65536\"", "is not a port"},
           {"discover = \"kubernetes:ledger:HTTP\"", "is not a port"},
           {"discover = \"consul:ledger\"", "is not a valid discovery source (dns:NAME:PORT, registry:"},
           {"endpoints = [\"a:80\"]\nbalance = \"round_robin\"\nhash_key = \"path\"",
            "(did you mean 'round-robin'?)"},
           {"endpoints = [\"a:80\"]\nbalance = \"maglev\"\nhash_key = \"header:X-User\"", ""},
           {"endpoints = [\"a:80\"]\nbalance = \"maglev\"\nhash_key = \"header:\"", "is not a hash key"},
           {"endpoints = [\"a:80\"]\nbalance = \"maglev\"\nhash_key = \"path:2\"", ""},
           {"endpoints = [\"a:80\"]\nbalance = \"maglev\"", "needs hash_key"},
           {"endpoints = [\"a:80\"]\nconnect_timeout = \"0s\"", "out of range (1ms to 1d)"},
           {"endpoints = [\"a:80\"]\nread_timeout = \"0s\"", ""}});
}

TEST(ConfigValues, OfARoutesRanges) {
    const auto ranges = [](std::string_view key, std::string_view from) {
        return "ranges = { key = \"" + std::string(key) + "\", from = " + std::string(from) + " }";
    };
    const std::string all = "{ \"\" = \"app\" }";
    std::string many = "{ \"\" = \"app\"";
    for (int i = 0; i < 256; ++i)
        many += ", k" + std::to_string(i) + " = \"app\"";
    const std::string key_wrong =
        "is not a shard key (header:NAME, query:NAME, or path:N with N from 1 to 100)";
    check(file_with_route,
          {{ranges("header:X-Account", all), ""},
           {ranges("query:account", "{ m = \"app\", \"\" = \"app\" }") + "\nretry = {}", ""},
           {ranges("path:1", all), ""},
           {ranges("path:0", all), key_wrong},
           {ranges("path:101", all), key_wrong},
           {ranges("path", all), key_wrong},
           {ranges("cookie:sid", all), key_wrong},
           {"ranges = { from = " + all + " }", "route[1].ranges.key: missing"},
           {"ranges = { key = \"path:1\" }", "route[1].ranges.from: missing"},
           {"ranges = { key = \"path:1\", from = 1 }", "expected a table"},
           {ranges("path:1", "{}"), "route[1].ranges.from: is missing a range that starts at \"\""},
           {ranges("path:1", "{ a = \"app\" }"),
            "route[1].ranges.from: is missing a range that starts at \"\""},
           {ranges("path:1", "{ \"\" = \"app\", m = \"ap\" }"),
            "route[1].ranges.from.m: there is no cluster named 'ap' (did you mean 'app'?)"},
           {ranges("path:1", "{ \"\" = \"app\", " + std::string(257, 'x') + " = \"app\" }"),
            "is longer than 256 bytes"},
           {ranges("path:1", many + " }"), "has more than 256 keys"},
           {ranges("path:1", all) + "\ncluster = \"app\"", "(found: cluster, ranges)"}});
}

TEST(ConfigValues, AHashKeyWithoutAHashingBalancerIsWarnedAbout) {
    // The setting gets exactly one diagnostic, which is a warning and not an error.
    const LoadResult result = parse_text(file_with_cluster("endpoints = [\"a:80\"]\nhash_key = \"source\""));
    EXPECT_TRUE(result.settings);
    EXPECT_THAT(lines_of(result), ElementsAre(HasSubstr("warning: cluster[1].hash_key: has no effect")));
}

TEST(ConfigValues, ANameThatBeginsWith127IsNotLoopback) {
    for (const char* host : {"127.0.0.1", "127.9.8.7", "::1", "localhost"})
        EXPECT_TRUE(is_loopback(host)) << host;
    for (const char* host : {"127.example.com", "127.0.0.1.example.com", "128.0.0.1"})
        EXPECT_FALSE(is_loopback(host)) << host;
}

TEST(ConfigValues, AWildcardIsLocalAsADestinationAndOpenAsAListener) {
    for (const char* host : {"0.0.0.0", "::"}) {
        EXPECT_TRUE(is_local_destination(host)) << host;
        EXPECT_TRUE(accepts_remote_clients(host)) << host;
    }
    for (const char* host : {"127.0.0.1", "::1", "localhost", "unix:/run/app"}) {
        EXPECT_TRUE(is_local_destination(host)) << host;
        EXPECT_FALSE(accepts_remote_clients(host)) << host;
    }
    EXPECT_FALSE(is_local_destination("10.0.0.9"));
    EXPECT_TRUE(accepts_remote_clients("10.0.0.9"));
}

TEST(ConfigValues, AMisplacedKeyOfGossipOrRangesIsToldItsTable) {
    check(file_with_listener,
          {{"join = []", "'join' belongs in [gossip]"}, {"from = {}", "'from' belongs in [route.ranges]"}});
}

}  // namespace
}  // namespace outrider::config::values_test
