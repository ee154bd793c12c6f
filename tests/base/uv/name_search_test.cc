#include "base/uv/name_search.h"

#include <map>

#include <gtest/gtest.h>

#include "base/bytes.h"

namespace outrider::uv::name_search_test {
namespace {
using namespace std::chrono_literals;
using Strings = std::vector<std::string>;

FamilyAnswer has(Strings ips) {
    return {.ips = std::move(ips), .ttl = 30s};
}
FamilyAnswer error(ResolveFailure failure) {
    return {.error = ResolveError{failure, to_string(failure)}};
}
const FamilyAnswer kEmpty = error(ResolveFailure::kNotFound);
const FamilyAnswer kFails = error(ResolveFailure::kServerFailure);
const FamilyAnswer kSilent = error(ResolveFailure::kTimeout);
const FamilyAnswer kNoName{.error = kEmpty.error, .no_such_name = true};

// Looks up "pay.shop" again and again. A candidate that is not in the zone does not exist.
struct Lookups {
    SearchList list{.domains = {"web.svc", "svc", "corp"}, .ndots = 5};
    std::map<std::string, FamilyAnswers> zone;
    RouteCheck has_route = [](const std::string&) { return true; };
    KnownName known;
    Strings asked;

    // Returns the addresses, with a remark if some are stale, or the kind of failure.
    std::string next(const std::string& name = "pay.shop") {
        asked.clear();
        NameSearch search(name, list, has_route);
        std::optional<Resolution> result;
        while (!result) {
            const auto found = zone.find(asked.emplace_back(search.candidate()));
            result = search.on_answers(found != zone.end() ? found->second : FamilyAnswers{kNoName, kNoName},
                                       known);
        }
        const auto* addresses = std::get_if<ResolvedAddresses>(&*result);
        if (addresses == nullptr) return to_string(std::get<ResolveError>(*result).failure);
        return joined(addresses->ips, " ") + (addresses->stale_because.empty() ? "" : " (stale)");
    }
};

TEST(SearchList, TheLastLineWinsAndCommentsAreIgnored) {
    const SearchList list = read_search_list(
        "domain old\nsearch\ta  b. # c\r\n;search d\noptions rotate ndots:3 ndots:x\nnameserver ::1", {});
    EXPECT_EQ(list.domains, (Strings{"a", "b."}));
    EXPECT_EQ(list.ndots, 3u);
    EXPECT_EQ(read_search_list("search a b\ndomain c\n", {}).domains, Strings{"c"});
    EXPECT_EQ(read_search_list("search\n", {.domains = {"own"}}).domains, Strings{"own"});
    EXPECT_EQ(read_search_list("options ndots:99", {}).ndots, 15u);
}

TEST(NameSearch, NdotsDecidesWhenTheNameItselfIsTried) {
    Lookups dns;
    dns.list = {.domains = {"a", ".", "b.", std::string(64, 'x')}, .ndots = 2};
    EXPECT_EQ(dns.next(), "not found");
    EXPECT_EQ(dns.asked, (Strings{"pay.shop.a.", "pay.shop.b.", "pay.shop."}));
    dns.next("x.y.z");
    EXPECT_EQ(dns.asked, (Strings{"x.y.z.", "x.y.z.a.", "x.y.z.b."}));
    dns.next("x.");
    EXPECT_EQ(dns.asked, Strings{"x."});
}

TEST(NameSearch, SkipsAFailingDomainThatIsNotTheSource) {
    Lookups dns;
    dns.zone["pay.shop.corp."] = {kFails, kFails};
    EXPECT_EQ(dns.next(), "server failure") << "the failing domain may have the name";
    dns.zone["pay.shop."] = {has({"192.0.2.1"}), kEmpty};
    EXPECT_EQ(dns.next(), "192.0.2.1");
    dns.zone["pay.shop."] = {has({"192.0.2.2"}), kEmpty};
    EXPECT_EQ(dns.next(), "192.0.2.2");
    dns.zone.erase("pay.shop.");
    EXPECT_EQ(dns.next(), "not found") << "the source has answered";
    EXPECT_EQ(dns.next(), "not found");
}

TEST(NameSearch, NeverPassesAFailingSource) {
    Lookups dns;
    dns.zone = {{"pay.shop.svc.", {has({"10.0.0.1"}), kEmpty}}, {"pay.shop.", {has({"192.0.2.1"}), kEmpty}}};
    ASSERT_EQ(dns.next(), "10.0.0.1");
    dns.zone["pay.shop.svc."] = {kFails, kFails};
    EXPECT_EQ(dns.next(), "server failure") << "the lookup reached a namesake";
    dns.zone["pay.shop.web.svc."] = {kFails, kFails};
    EXPECT_EQ(dns.next(), "server failure");
    dns.zone["pay.shop.svc."] = {kFails, kNoName};
    EXPECT_EQ(dns.next(), "10.0.0.1 (stale)");
}

TEST(NameSearch, AStartDuringAnOutageOfTheFirstDomainDoesNotReachAPublicHost) {
    Lookups dns;
    dns.zone = {{"pay.shop.web.svc.", {kFails, kFails}},
                {"pay.shop.svc.", {kFails, kFails}},
                {"pay.shop.", {has({"192.0.2.1"}), kEmpty}}};
    EXPECT_EQ(dns.next(), "server failure") << "the lookup reached a namesake";
    dns.zone["pay.shop.svc."] = {has({"10.0.0.1"}), kEmpty};
    EXPECT_EQ(dns.next(), "10.0.0.1");
}

TEST(NameSearch, AFailingFirstDomainHidesNeitherAKnownPublicHostNorANameWithoutADot) {
    Lookups dns;
    dns.zone["pay.shop."] = {has({"192.0.2.1"}), kEmpty};
    ASSERT_EQ(dns.next(), "192.0.2.1");
    dns.zone["pay.shop.web.svc."] = {kFails, kFails};
    EXPECT_EQ(dns.next(), "192.0.2.1");

    dns.known = {};
    dns.zone = {{"redis.web.svc.", {kFails, kFails}}, {"redis.", {has({"10.0.0.2"}), kEmpty}}};
    EXPECT_EQ(dns.next("redis"), "10.0.0.2");
}

TEST(NameSearch, ATimeoutEndsTheSearch) {
    Lookups dns;
    dns.zone = {{"pay.shop.web.svc.", {kSilent, kSilent}}, {"pay.shop.", {has({"192.0.2.1"}), kEmpty}}};
    EXPECT_EQ(dns.next(), "timeout");
    dns.zone["pay.shop.web.svc."] = {kNoName, kSilent};
    EXPECT_EQ(dns.next(), "192.0.2.1") << "NXDOMAIN speaks for both families";
}

TEST(NameSearch, EachFamilyKeepsItsRecordsWhileItsQueryFails) {
    Lookups dns;
    FamilyAnswers& answers = dns.zone["pay.shop."];
    answers = {has({"10.0.0.1"}), has({"fd00::1"})};
    ASSERT_EQ(dns.next(), "10.0.0.1 fd00::1");
    answers = {kFails, has({"fd00::2"})};
    EXPECT_EQ(dns.next(), "10.0.0.1 fd00::2 (stale)");
    answers = {has({"10.0.0.2"}), kSilent};
    EXPECT_EQ(dns.next(), "10.0.0.2 fd00::2 (stale)");
    answers = {kFails, kEmpty};
    EXPECT_EQ(dns.next(), "10.0.0.2 (stale)");
    answers = {has({"10.0.0.3"}), kFails};
    EXPECT_EQ(dns.next(), "10.0.0.3");
    answers = {kNoName, kFails};
    EXPECT_EQ(dns.next(), "not found");
    answers = {kFails, kEmpty};
    EXPECT_EQ(dns.next(), "not found") << "a deleted address came back";
}

TEST(NameSearch, OmitsAFamilyWithoutARouteOnlyIfTheOtherHasOne) {
    Lookups dns;
    dns.zone["pay.shop."] = {has({"10.0.0.1", "10.0.0.2"}), has({"fd00::1"})};
    dns.has_route = [](const std::string& ip) { return ip == "10.0.0.2"; };
    EXPECT_EQ(dns.next(), "10.0.0.1 10.0.0.2") << "one lost route must stay visible";
    dns.has_route = [](const std::string& ip) { return ip == "fd00::1"; };
    EXPECT_EQ(dns.next(), "fd00::1");
    dns.has_route = [](const std::string&) { return false; };
    EXPECT_EQ(dns.next(), "10.0.0.1 10.0.0.2 fd00::1");
    dns.zone["pay.shop."][0] = kEmpty;
    EXPECT_EQ(dns.next(), "fd00::1");
}

}  // namespace
}  // namespace outrider::uv::name_search_test
