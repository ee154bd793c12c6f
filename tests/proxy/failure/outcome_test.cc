#include "proxy/failure/outcome.h"

#include <regex>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "proxy/alerts/traffic_alerts.h"
#include "tests/config/reference_tables.h"

namespace outrider::proxy::outcome_test {
namespace {
using namespace std::chrono_literals;
using enum RequestOutcome;
using Client = Ending::Client;
using testing::ElementsAre;
using testing::HasSubstr;
using testing::IsEmpty;

constexpr Ending kOk{.status = 200};
constexpr Ending kCut{.status = 200, .error = Failure::kUpstreamIncomplete, .cut = true};
constexpr Ending kUnmatched{.status = 404, .error = Failure::kNoRoute};
constexpr Ending kLimited{.status = 429, .error = Failure::kRateLimited};

TEST(Outcome, TheServicesStatusDecides) {
    for (const int status : {101, 200, 204, 304})
        EXPECT_EQ(outcome_of({.status = status}), kSuccess) << status;
    for (const int status : {301, 302, 303, 307, 308})
        EXPECT_EQ(outcome_of({.status = status}), kRedirect) << status;
    for (const int status : {400, 401, 404, 429})
        EXPECT_EQ(outcome_of({.status = status}), kRejection) << status;
    for (const int status : {500, 503, 599})
        EXPECT_EQ(outcome_of({.status = status}), kFailure) << status;
}

TEST(Outcome, ACutResponseFailsWhateverItsStatus) {
    EXPECT_EQ(outcome_of(kCut), kFailure);
    EXPECT_EQ(describe(kCut), "a response was truncated: the endpoint's response was incomplete");
    EXPECT_EQ(outcome_of({.status = 404, .error = Failure::kUpstreamTimeout, .cut = true}), kFailure);
    EXPECT_EQ(outcome_of({.status = 200, .error = Failure::kStreamEnded, .cut = true}), kRejection);
    EXPECT_EQ(outcome_of({.status = 101, .error = Failure::kUpstreamReset, .cut = true}), kSuccess);
}

TEST(Outcome, ARefusalFailsUnlessItsClientIsAtFault) {
    EXPECT_EQ(outcome_of(kUnmatched), kFailure);
    EXPECT_EQ(outcome_of(kLimited), kFailure);
    EXPECT_EQ(outcome_of({.status = 403, .error = Failure::kCallerNotAllowed}), kFailure);
    EXPECT_EQ(outcome_of({.status = 505, .error = Failure::kBadRequest}), kRejection);
    EXPECT_EQ(outcome_of({.status = 409, .error = Failure::kKeyInFlight}), kRejection);
    EXPECT_EQ(outcome_of({.status = 410, .by_route = true}), kRejection);
}

TEST(Outcome, AClientThatLeavesIsNeitherASuccessNorAFailure) {
    EXPECT_EQ(outcome_of({.client = Client::kGaveUp}), kRejection);
    EXPECT_EQ(outcome_of({.status = 200, .client = Client::kLeft}), kRejection);
    EXPECT_EQ(outcome_of({.status = 500, .client = Client::kLeft}), kFailure);
}

TEST(Outcome, AGrpcCallCountsByItsCode) {
    const auto call = [](grpc::Code code) { return Ending{.status = grpc::status_for(code), .code = code}; };
    EXPECT_EQ(outcome_of(call(grpc::Code::kOk)), kSuccess);
    EXPECT_EQ(outcome_of(call(grpc::Code::kNotFound)), kRejection);
    EXPECT_EQ(outcome_of(call(grpc::Code::kInternal)), kFailure);
    EXPECT_EQ(describe(call(grpc::Code::kUnavailable)), "gRPC UNAVAILABLE from the service");
    EXPECT_EQ(outcome_of({.status = 200, .code = grpc::Code::kUnknown}), kFailure);
}

bool is_setting(std::string path) {
    static const std::map<std::string, std::string> tables = config::reference_tables();
    path = std::regex_replace(path, std::regex("\\.NAME"), "");
    const std::size_t dot = path.rfind('.');
    const auto table = tables.find(path.substr(0, dot));
    return table != tables.end() &&
           table->second.find("</a>[`" + path.substr(dot + 1) + "`]") != std::string::npos;
}

TEST(Hint, EveryErrorHasOneThatNamesOnlyExistingSettings) {
    ASSERT_FALSE(is_setting("route.rate_limit.speed"));
    for (std::size_t value = 0; value < kFailureCount; ++value) {
        const auto failure = static_cast<Failure>(value);
        const Problem& problem = problem_for(failure);
        EXPECT_FALSE(problem.detail.empty());
        SCOPED_TRACE(problem.detail);
        const Hint& hint = problem_for(failure).hint;
        EXPECT_FALSE(hint.cause.empty());
        EXPECT_TRUE(hint.is_rejection || !hint.advice.empty());
        // These errors reject a request because of a rule or a limit.
        const bool refusal = problem.status < 500 || problem.proxy_status == "connection_limit_reached";
        // kHeadTooLarge names no setting, because only the endpoint can raise its own limit.
        EXPECT_TRUE(!refusal || hint.is_rejection || !hint.settings.empty() ||
                    failure == Failure::kHeadTooLarge);
        const std::string settings(hint.settings);
        const std::regex key("[^, ]+");
        for (std::sregex_iterator it(settings.begin(), settings.end(), key), end; it != end; ++it)
            EXPECT_TRUE(is_setting(it->str())) << it->str();
    }
    EXPECT_GT(kFailureCount, 55u);
}

TEST(RouteOutcomes, SumsItsWorkersAndBoundsTheKindsOfEndings) {
    RouteOutcomes route(2);
    route.add(0, kOk, 1ms);
    for (int status = 500; status < 600; ++status)
        route.add(1, {.status = status}, 1ms);
    const OutcomeCounts counts = route.read();
    EXPECT_EQ(counts.requests(), 101u);
    EXPECT_EQ(counts.failures(), 100u);
    EXPECT_EQ(counts.endings.size(), RouteOutcomes::kEndingsMax);
}

TEST(RouteOutcomes, NamesALocalErrorAfterManyKindsOfResponses) {
    RouteOutcomes route(1);
    for (int status = 400; status < 600; ++status)
        route.add(0, {.status = status}, 1ms);
    const Ending limited{.status = 429, .error = Failure::kRateLimited};
    route.add(0, limited, 1ms);
    EXPECT_TRUE(route.read().endings.contains(limited));
}

TEST(OutcomeTable, KeepsRemovedRoutesUntilItIsFull) {
    OutcomeTable table;
    const auto used = table.at({"main", "used"}, 1);
    table.at({"main", "removed"}, 1)->add(0, kOk, 1ms);
    table.trim();
    EXPECT_EQ(table.at({"main", "removed"}, 1)->read().requests(), 1u);
    for (std::size_t i = 0; i < OutcomeTable::kRoutesMax; ++i)
        table.at({"main", std::to_string(i)}, 1);
    table.trim();
    ASSERT_EQ(table.routes().size(), 1u);
    EXPECT_EQ(table.routes().begin()->second, used);
}

RouteMinute minute(const std::string& name, std::initializer_list<std::pair<Ending, int>> endings) {
    RouteOutcomes route(1);
    for (const auto& [ending, count] : endings) {
        for (int i = 0; i < count; ++i)
            route.add(0, ending, 1ms);
    }
    return {"main", name, name == OutcomeTable::kNoRoute, {route.read()}};
}

std::vector<std::string> headlines(std::vector<RouteMinute> routes) {
    std::vector<std::string> out;
    for (const Alert& alert : traffic_alerts(std::move(routes))) {
        EXPECT_EQ(alert.id.row.canary_phase, AlertRow::InCanaryPhase::kIgnored) << alert.id.text;
        out.push_back(alert.what);
    }
    return out;
}

TEST(TrafficAlerts, OneFailureInAHundredIsAnAlert) {
    EXPECT_THAT(headlines({minute("a", {{kOk, 100}, {kCut, 1}})}), IsEmpty());
    EXPECT_THAT(headlines({minute("a", {{kOk, 99}, {kCut, 1}})}),
                ElementsAre("Route a: 1 of 100 requests failed in the last minute"));
}

TEST(TrafficAlerts, UnmatchedRequestsCountAgainstTheirWholeListener) {
    const RouteMinute unmatched = minute("(no route)", {{kUnmatched, 3}});
    EXPECT_THAT(headlines({unmatched, minute("a", {{kOk, 298}})}), IsEmpty());
    EXPECT_THAT(headlines({unmatched, minute("a", {{kOk, 7}})}),
                ElementsAre("Listener main: 3 of 10 requests matched no route in the last minute"));
}

TEST(TrafficAlerts, TwoUntrustedClientRefusalsAndServiceRejectionsRaiseNoAlert) {
    EXPECT_THAT(headlines({minute("(no route)", {{kUnmatched, 2}})}), IsEmpty());
    EXPECT_THAT(headlines({minute("a", {{{.status = 404}, 100}})}), IsEmpty());
    EXPECT_THAT(headlines({minute("a", {{{.status = 200, .client = Client::kLeft}, 100}})}), IsEmpty());
}

TEST(TrafficAlerts, OneBatchResponseThatCannotBeSplitIsAnAlert) {
    const Ending unsplit{.status = 502, .error = Failure::kBatchResponse};
    EXPECT_THAT(
        headlines({minute("a", {{kOk, 1000}, {unsplit, 2}})}),
        ElementsAre(HasSubstr("2 requests got 502 in the last minute because the response to a batch")));
}

TEST(TrafficAlerts, TheCommonestCauseChoosesTheAction) {
    const std::vector<Alert> alerts = traffic_alerts({minute("a", {{kCut, 1}, {kLimited, 9}})});
    ASSERT_EQ(alerts.size(), 1u);
    EXPECT_THAT(alerts[0].action, HasSubstr("route.rate_limit.rate"));
    EXPECT_THAT(alerts[0].details, ElementsAre(HasSubstr("9 requests: 429 from Outrider"),
                                               HasSubstr("1 request: a response was truncated")));
}

TEST(TrafficAlerts, AbandonedRequestsAreAnAlertWhenTheyAreHalf) {
    const Ending gave_up{.client = Client::kGaveUp};
    EXPECT_THAT(headlines({minute("a", {{gave_up, 9}})}), IsEmpty());
    EXPECT_THAT(headlines({minute("a", {{gave_up, 10}, {kOk, 11}})}), IsEmpty());
    EXPECT_THAT(headlines({minute("a", {{gave_up, 10}, {kOk, 10}})}), ElementsAre(HasSubstr("10 of 20")));
}

bool wakes_somebody(std::vector<RouteMinute> routes) {
    const std::vector<Alert> alerts = traffic_alerts(std::move(routes));
    EXPECT_FALSE(alerts.empty());
    return std::ranges::any_of(alerts, is_critical);
}

TEST(TrafficAlerts, Local4xxRejectionsAreNeverCritical) {
    for (std::size_t i = 0; i < kFailureCount; ++i) {
        const auto failure = static_cast<Failure>(i);
        const int status = problem_for(failure).status;
        if (status >= 500) continue;
        for (const Alert& alert :
             traffic_alerts({minute("a", {{{.status = status, .error = failure}, 100}})}))
            EXPECT_FALSE(is_critical(alert)) << alert.details.at(0);
    }
}

TEST(TrafficAlerts, RefusalsNeitherHideNorInflateOtherFailures) {
    EXPECT_TRUE(wakes_somebody({minute("a", {{kLimited, 1000}, {kOk, 99}, {kCut, 1}})}));
    EXPECT_FALSE(wakes_somebody({minute("a", {{kLimited, 1000}, {kOk, 100}, {kCut, 1}})}));

    std::vector<RouteMinute> routes(2 * kTrafficAlertsMax, minute("a", {{kLimited, 9}}));
    EXPECT_FALSE(wakes_somebody(routes));
    routes.push_back(minute("b", {{kCut, 1}}));
    EXPECT_TRUE(wakes_somebody(routes));
    EXPECT_EQ(traffic_alerts(routes).front().id.text, "requests_failing b");
}

TEST(TrafficAlerts, AbandonedRequestsAreCriticalWhenTheyAreNineInTen) {
    const Ending gave_up{.client = Client::kGaveUp};
    EXPECT_FALSE(wakes_somebody({minute("a", {{gave_up, 89}, {kOk, 11}})}));
    EXPECT_TRUE(wakes_somebody({minute("a", {{gave_up, 90}, {kOk, 10}})}));
}

TEST(TrafficAlerts, AMissingMarkIsCriticalAlthoughNoRequestFails) {
    RouteMinute route = minute("a", {{kOk, 1}});
    route.counts.unmarked = 1;
    EXPECT_TRUE(wakes_somebody({route}));
}

TEST(TrafficAlerts, RetriesAndFailedHandshakesAreAlertsFromTheirShare) {
    RouteMinute route = minute("a", {{kOk, 220}});
    route.counts.retries = route.counts.handshakes_failed = 10;
    route.counts.handshakes = 21;
    EXPECT_THAT(headlines({route}), IsEmpty());
    route.counts.retries = route.counts.handshakes_failed = 11;
    EXPECT_THAT(headlines({route}),
                ElementsAre(HasSubstr("11 retries"), HasSubstr("11 of 21 TLS handshakes")));
}

TEST(TrafficAlerts, AConnectionThatFoundNoDescriptorIsAnAlert) {
    RouteMinute listener = minute("(no route)", {});
    listener.counts.shed = 1;
    EXPECT_THAT(headlines({listener}), ElementsAre(HasSubstr("closed 1 unserved connection")));
}

TEST(TrafficAlerts, ExcessAlertsAreSummarizedAfterTheWorst) {
    std::vector<RouteMinute> routes;
    for (int i = 1; i <= 100; ++i)
        routes.push_back(minute(std::to_string(i), {{kCut, i}}));
    const std::vector<std::string> shown = headlines(routes);
    ASSERT_EQ(shown.size(), kTrafficAlertsMax);
    EXPECT_THAT(shown.front(), HasSubstr("Route 100:"));
    EXPECT_EQ(shown.back(), "81 more alerts about routes");

    routes.front().counts.unmarked = 1;
    EXPECT_THAT(traffic_alerts(routes).front().what, HasSubstr("without outrider.mark()"));
}

}  // namespace
}  // namespace outrider::proxy::outcome_test
