#include "tests/config/config_helpers.h"

namespace outrider::config::route_effects_test {
namespace {

const std::string kDeny = "respond.status = 403\n";
const std::string kApp = "cluster = 'app'\n";
const std::string kCallers = kApp + "callers = ['a']\n";
const std::string kLimit = kApp + "rate_limit.rate = 5\n";
const std::string kKeyed = kApp + "idempotency.store = 'keys'\n";
const std::string kAdmin = "match.path = '/admin'\n";
const std::string kGet = "match.methods = ['GET']\n";

// Returns "refused", "warned" or "" for the diagnostics that contain `about`.
std::string verdict(const std::vector<std::string>& routes, const std::string& about) {
    std::string text =
        "[tls]\ncertificate = '/a'\nkey = '/b'\nca = '/c'\n[store.keys]\nkind = 'memory'\n"
        "[[listener]]\nname = 'in'\nlisten = '127.0.0.1:8080'\ntls = 'mutual'\n"
        "[[cluster]]\nname = 'app'\nendpoints = ['a:1']\n[[cluster]]\nname = 'sorry'\nendpoints = ['b:1']\n";
    for (const std::string& route : routes)
        text += "[[route]]\nlistener = 'in'\n" + route;
    const LoadResult result = parse_text(text);
    std::string out;
    for (const Diagnostic& found : result.diagnostics) {
        const bool is_error = found.severity == Diagnostic::Severity::kError;
        if (found.reason.find(about) == std::string::npos) {
            EXPECT_FALSE(is_error) << to_string(found);
        } else if (out != "refused") {
            out = is_error ? "refused" : "warned";
        }
    }
    EXPECT_EQ(result.settings.has_value(), out != "refused");
    return out;
}

TEST(ConfigGuards, AGuardWhosePathMissesItsRequestsIsRefused) {
    const std::pair<std::string, std::string> cases[] = {{"match.path = '/admin/*'\n", "literally"},
                                                         {"match.path = '/users/:id'\n", "literally"},
                                                         {"match.path_prefix = '/<n>'\n", "literally"},
                                                         {"match.path = '/a//b'\n", "becomes '/a/b'"}};
    for (const auto& [match, about] : cases) {
        for (const std::string& guard : {kDeny, kCallers, kLimit, kKeyed})
            EXPECT_EQ(verdict({match + guard, kApp}, about), "refused") << match << guard;
        EXPECT_EQ(verdict({match + kApp, kApp}, about), "warned") << match;
    }
}

TEST(ConfigGuards, AGuardForGetIsRefusedIfHeadReachesTheService) {
    const auto of = [](const std::vector<std::string>& routes) { return verdict(routes, "a HEAD request"); };
    EXPECT_EQ(of({kGet + kDeny, kApp}), "refused");
    EXPECT_EQ(of({kGet + kCallers, kAdmin + kApp}), "refused");
    EXPECT_EQ(of({kGet + kCallers, kApp + "callers = ['a', 'b']\n"}), "refused");

    const std::string head = "match.methods = ['HEAD']\n";
    EXPECT_EQ(of({kGet + kLimit, kApp}), "warned");
    EXPECT_EQ(of({kGet + kCallers}), "warned");
    EXPECT_EQ(of({kGet + kCallers, kCallers}), "warned");
    EXPECT_EQ(of({kGet + kAdmin + kCallers, kAdmin + kDeny, kApp}), "warned");
    EXPECT_EQ(of({kGet + kDeny, head + kApp, kApp}), "warned");
    EXPECT_EQ(of({head + kDeny, kGet + kDeny, kApp}), "warned");

    EXPECT_EQ(of({"match.methods = ['GET', 'HEAD']\n" + kDeny, kApp}), "");
    EXPECT_EQ(of({kGet + "respond.status = 200\n", kApp}), "");
}

TEST(ConfigGuards, AGuardBelowARouteThatForwardsItsRequestsIsRefused) {
    for (const std::string& guard : {kDeny, kCallers, kLimit, kKeyed}) {
        EXPECT_EQ(verdict({kApp, kAdmin + guard}, "never matches"), "refused") << guard;
        EXPECT_EQ(verdict({kApp, kAdmin + guard, kApp}, "never matches"), "refused") << guard;
        EXPECT_EQ(verdict({kApp + "rate_limit.rate = 99\n", kAdmin + guard}, "never matches"), "refused");
        EXPECT_EQ(verdict({"cluster = 'sorry'\n", kAdmin + guard}, "never matches"), "refused") << guard;
    }
}

TEST(ConfigGuards, AHiddenRouteLoadsIfNoGuardIsLostOrItIsHiddenOnPurpose) {
    EXPECT_EQ(verdict({kApp, kAdmin + kApp}, "never matches"), "warned");
    for (const std::string& guard : {kDeny, kCallers, kLimit, kKeyed}) {
        EXPECT_EQ(verdict({guard, kAdmin + guard}, "never matches"), "warned") << guard;
        for (const std::string maintenance :
             {"respond.status = 503\n", "respond = {}\n", "redirect.host = 'b'\n", "cluster = 'sorry'\n"})
            EXPECT_EQ(verdict({maintenance, kAdmin + guard, kApp}, "never matches"), "warned") << maintenance;
    }
}

TEST(ConfigGuards, ARouteToAnotherClusterForOnePrefixIsNoMaintenanceRoute) {
    EXPECT_EQ(verdict({kAdmin + "cluster = 'sorry'\n", kAdmin + kDeny, kApp}, "never matches"), "refused");
}

TEST(ConfigGuards, ABulkPathNeedsAnExactPath) {
    const std::string batch = kApp + "batch.format = 'json-array'\n";
    const std::string bulk = batch + "batch.path = '/orders/bulk'\n";
    EXPECT_EQ(verdict({bulk}, "for every path"), "refused");
    EXPECT_EQ(verdict({bulk + "match.path_prefix = '/orders'\n"}, "for every path"), "refused");
    EXPECT_EQ(verdict({bulk + "match.path = '/orders'\n"}, "for every path"), "");
    EXPECT_EQ(verdict({batch}, "for every path"), "");
}

}  // namespace
}  // namespace outrider::config::route_effects_test
