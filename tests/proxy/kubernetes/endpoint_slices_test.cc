#include "proxy/kubernetes/endpoint_slices.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <nlohmann/json.hpp>

#include "config/text/syntax.h"
#include "proxy/kubernetes/service_watch.h"

namespace outrider::kubernetes::endpoint_slices_test {
namespace {
using namespace std::chrono_literals;
using nlohmann::json;
using testing::ElementsAre;
using testing::HasSubstr;
using testing::IsEmpty;

json pod(const std::string& ip, const char* conditions = "{}", const std::string& name = "") {
    json out = {{"addresses", {ip}}, {"conditions", json::parse(conditions)}};
    if (!name.empty()) out["targetRef"] = {{"name", name}};
    return out;
}

json slice(const std::string& name, const std::map<std::string, int>& ports, const std::vector<json>& pods,
           const char* family = "IPv4") {
    json out = {{"metadata", {{"name", name}}}, {"addressType", family}, {"endpoints", pods}};
    for (const auto& [port, number] : ports)
        out["ports"].push_back({{"name", port}, {"port", number}, {"protocol", "TCP"}});
    return out;
}

EndpointSlices holding(const std::string& port, const std::vector<json>& items, bool prefer_ipv6 = false) {
    EndpointSlices slices(*config::parse_service_port("ledger:" + port), prefer_ipv6);
    EXPECT_EQ(slices.replace({{"metadata", {{"resourceVersion", "7"}}}, {"items", items}}), "7");
    return slices;
}

const char* const kStarting = R"({"ready": false, "serving": false, "terminating": false})";
const char* const kDeleted = R"({"ready": false, "serving": true, "terminating": true})";
const std::map<std::string, int> kHttp = {{"http", 80}};

TEST(EndpointSlices, MergesByNameAndListsAPodOfTwoSlicesOnce) {
    auto slices = holding("http", {slice("a", kHttp, {pod("10.0.0.1"), pod("10.0.0.2")})});
    slices.apply("ADDED", slice("b", kHttp, {pod("10.0.0.2"), pod("10.0.0.3")}));
    EXPECT_THAT(slices.merge().addresses, ElementsAre("10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80"));
    slices.apply("MODIFIED", slice("a", kHttp, {pod("10.0.0.4")}));
    EXPECT_THAT(slices.merge().addresses, ElementsAre("10.0.0.2:80", "10.0.0.3:80", "10.0.0.4:80"));
    slices.apply("DELETED", slice("b", kHttp, {pod("10.0.0.2"), pod("10.0.0.3")}));
    EXPECT_THAT(slices.merge().addresses, ElementsAre("10.0.0.4:80"));
    EXPECT_EQ(slices.merge().problem, "");
}

TEST(EndpointSlices, AListReplacesAllSlicesUnlessItIsInvalid) {
    auto slices = holding("http", {slice("a", kHttp, {pod("10.0.0.1")})});
    for (const char* invalid : {"{}", "[]", R"({"metadata": {"resourceVersion": "8"}, "items": 1})"})
        EXPECT_EQ(slices.replace(json::parse(invalid)), "");
    EXPECT_THAT(slices.merge().addresses, ElementsAre("10.0.0.1:80"));
    EXPECT_EQ(slices.replace(json::parse(R"({"metadata": {"resourceVersion": "8"}, "items": []})")), "8");
    EXPECT_THAT(slices.merge().addresses, IsEmpty());
}

TEST(EndpointSlices, TakesServingPodsOnlyWhileNoSliceHasAReadyOne) {
    auto slices = holding("http", {slice("a", kHttp,
                                         {pod("10.0.0.1", kDeleted), pod("10.0.0.2", kStarting),
                                          pod("10.0.0.3", R"({"ready": false})")})});
    EXPECT_THAT(slices.merge().addresses, ElementsAre("10.0.0.1:80"));
    slices.apply("ADDED", slice("b", kHttp, {pod("10.0.0.4", R"({"ready": true})")}));
    EXPECT_THAT(slices.merge().addresses, ElementsAre("10.0.0.4:80"));
}

TEST(EndpointSlices, ADeletedPodLeavesAlsoWithPublishNotReadyAddresses) {
    const json deleted = pod("10.0.0.1", R"({"ready": true, "serving": true, "terminating": true})");
    EXPECT_THAT(holding("http", {slice("a", kHttp, {deleted, pod("10.0.0.2")})}).merge().addresses,
                ElementsAre("10.0.0.2:80"));
}

TEST(EndpointSlices, ADualStackPodCountsOnceAndItsPreferredFamilyDecides) {
    const std::vector<json> items = {
        slice("4", kHttp, {pod("10.0.0.1", "{}", "a"), pod("10.0.0.2", kDeleted, "b")}),
        slice("6", kHttp, {pod("fd00::1", "{}", "a"), pod("fd00::2", "{}", "b"), pod("fd00::3")}, "IPv6")};
    EXPECT_THAT(holding("http", items).merge().addresses, ElementsAre("10.0.0.1:80", "[fd00::3]:80"));
    EXPECT_THAT(holding("http", items, true).merge().addresses,
                ElementsAre("[fd00::1]:80", "[fd00::2]:80", "[fd00::3]:80"));
}

TEST(EndpointSlices, OldAndNewPodsKeepTheirOwnNumbersBehindOnePort) {
    const std::vector<json> items = {slice("old", {{"http", 3000}, {"metrics", 9090}}, {pod("10.0.0.1")}),
                                     slice("new", {{"http", 8080}, {"metrics", 9090}}, {pod("10.0.0.2")}),
                                     slice("other", {{"metrics", 9090}}, {pod("10.0.0.3")})};
    for (const char* port : {"http", "3000", "8080"})
        EXPECT_THAT(holding(port, items).merge().addresses, ElementsAre("10.0.0.1:3000", "10.0.0.2:8080"));
}

TEST(EndpointSlices, AnyNumberMeansTheOnlyPortButAWrongNameDoesNot) {
    const std::vector<json> items = {slice("old", {{"", 3000}}, {pod("10.0.0.1")}),
                                     slice("new", {{"", 8080}}, {pod("10.0.0.2")}),
                                     slice("without", {}, {pod("10.0.0.3")})};
    EXPECT_THAT(holding("80", items).merge().addresses, ElementsAre("10.0.0.1:3000", "10.0.0.2:8080"));
    EXPECT_EQ(holding("80", items).merge().problem, "");
    EXPECT_THAT(holding("http", items).merge().addresses, IsEmpty());
}

TEST(EndpointSlices, ANumberIsThePodsPortOnlyIfTheServiceHasNoPorts) {
    json item = slice("a", {}, {pod("10.0.0.1")});
    EXPECT_THAT(holding("80", {item}).merge().addresses, ElementsAre("10.0.0.1:80"));
    item["metadata"]["labels"]["endpointslice.kubernetes.io/managed-by"] = "endpointslice-controller.k8s.io";
    EXPECT_THAT(holding("80", {item}).merge().problem, HasSubstr("targetPort"));
    item["metadata"]["labels"]["service.kubernetes.io/headless"] = "";
    EXPECT_THAT(holding("80", {item}).merge().addresses, ElementsAre("10.0.0.1:80"));
}

TEST(EndpointSlices, KeepsAPortThatItsNumberNoLongerSelectsAndSaysSo) {
    const json now = slice("a", {{"http", 8080}, {"admin", 9090}}, {pod("10.0.0.1")});
    for (auto slices :
         {holding("80", {slice("a", {{"", 8080}}, {pod("10.0.0.1")})}),
          holding("3000", {slice("a", {{"http", 3000}, {"admin", 9090}}, {pod("10.0.0.1")})})}) {
        EXPECT_EQ(slices.merge().problem, "");
        slices.apply("MODIFIED", now);
        EXPECT_THAT(slices.merge().addresses, ElementsAre("10.0.0.1:8080"));
        EXPECT_THAT(slices.merge().problem, HasSubstr("until this sidecar restarts"));
    }
}

TEST(EndpointSlices, ANumberNeverMovesToAnotherPortWhenThePodsLoseTheirs) {
    auto slices = holding("8080", {slice("a", {{"http", 8080}, {"metrics", 9090}}, {pod("10.0.0.1")})});
    EXPECT_THAT(slices.merge().addresses, ElementsAre("10.0.0.1:8080"));
    slices.apply("MODIFIED", slice("a", {{"metrics", 9090}}, {pod("10.0.0.2")}));
    EXPECT_THAT(slices.merge().addresses, IsEmpty());
}

TEST(EndpointSlices, SaysWhyThereIsNoAddress) {
    json udp = slice("a", kHttp, {pod("10.0.0.1")});
    udp["ports"][0]["protocol"] = "UDP";
    const json two = slice("a", {{"http", 8080}, {"metrics", 9090}}, {pod("10.0.0.1")});
    const struct {
        const char* port;
        std::vector<json> items;
        const char* problem;
    } rows[] = {{"http", {}, "no EndpointSlice exists"},
                {"http", {json::parse(R"({"metadata": {"name": "a"}, "endpoints": null})")}, "selector"},
                {"http", {slice("a", kHttp, {pod("example.com")}, "FQDN")}, "no pod with an IP address"},
                {"http", {slice("a", kHttp, {pod("10.0.0.1", kStarting)})}, "is ready"},
                {"http", {slice("a", {}, {pod("10.0.0.1")})}, "targetPort"},
                {"80", {udp}, "no pod has a TCP port 80"},
                {"80", {two}, "ports: http (8080), metrics (9090)"},
                {"web", {two}, "no pod has a TCP port named web"}};
    for (const auto& row : rows) {
        const auto merged = holding(row.port, row.items).merge();
        EXPECT_THAT(merged.addresses, IsEmpty()) << row.problem;
        EXPECT_THAT(merged.problem, HasSubstr(row.problem));
    }
}

TEST(EndpointSlices, IgnoresSlicesAboveTheBoundUntilTheNextList) {
    auto slices = holding("http", {slice("a", kHttp, {pod("10.0.0.1")})});
    slices.apply("ADDED", slice("b", kHttp, std::vector<json>(kSliceEntriesMax - 4, pod("10.0.0.2"))));
    EXPECT_THAT(slices.merge().addresses, ElementsAre("10.0.0.1:80"));
    EXPECT_THAT(slices.merge().problem, HasSubstr("some are ignored"));
    slices.replace(
        {{"metadata", {{"resourceVersion", "8"}}}, {"items", {slice("a", kHttp, {pod("10.0.0.1")})}}});
    EXPECT_EQ(slices.merge().problem, "");
}

TEST(ServiceWatch, ListsSoonAfterAWatchAndSpreadsAFleetDuringAnOutage) {
    std::set<std::int64_t> seconds;
    for (std::uint64_t seed = 0; seed < 200; ++seed) {
        Random random(seed);
        EXPECT_LE(relist_wait(0, random), 500ms);
        seconds.insert(relist_wait(1000, random) / 1s);
    }
    EXPECT_THAT(seconds, ElementsAre(7, 8, 9, 10, 11, 12, 13, 14));
}

}  // namespace
}  // namespace outrider::kubernetes::endpoint_slices_test
