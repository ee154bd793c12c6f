#include "proxy/alerts/alerts.h"

#include <gtest/gtest.h>

#include "proxy/alerts/headline.h"
#include "proxy/alerts/traffic_alerts.h"

namespace outrider::proxy::alerts_test {
namespace {
using namespace std::chrono_literals;

constexpr WallTime at(std::int64_t seconds) {
    return {seconds * 1'000'000};
}
Alert alert(const char* cluster, bool failing = false) {
    return {.id = {"endpoints_unusable", cluster}, .severe = failing};
}

TEST(AlertTable, AReceivedIdFindsItsRowWithAnyName) {
    for (const AlertRow& row : alert_table::kRows) {
        EXPECT_EQ(std::ranges::count(alert_table::kRows, row.id, &AlertRow::id), 1) << row.id;
        for (const char* name : {"", " window", " inbound/(no route)"})
            EXPECT_EQ(alert_row_of(std::string(row.id) + name).id, row.id);
    }
    EXPECT_EQ(alert_row_of("files of a later release").canary_phase, AlertRow::InCanaryPhase::kEndsIt);
}

TEST(AlertHistory, AlertKeepsItsFirstSeenTime) {
    AlertHistory history(at(0));
    EXPECT_EQ(history.update({alert("a")}, at(10))[0].since->unix_seconds(), 10);
    EXPECT_EQ(history.update({alert("a"), alert("b")}, at(20))[0].since->unix_seconds(), 10);
    EXPECT_TRUE(history.update({}, at(30)).empty());
    EXPECT_EQ(history.update({alert("a")}, at(40))[0].since->unix_seconds(), 40);
}

TEST(AlertHistory, SourceTimestampTakesPrecedence) {
    AlertHistory history(at(0));
    Alert known = alert("a");
    known.since = at(3);
    EXPECT_EQ(history.update({known}, at(10))[0].since->unix_seconds(), 3);
}

TEST(AlertHistory, SortsFailingAlertsFirstThenOldest) {
    AlertHistory history(at(0));
    history.update({alert("old")}, at(1));
    const auto shown = history.update({alert("new"), alert("old"), alert("failing", true)}, at(2));
    ASSERT_EQ(shown.size(), 3u);
    EXPECT_EQ(shown[0].id.text, "endpoints_unusable failing");
    EXPECT_EQ(shown[1].id.text, "endpoints_unusable old");
}

TEST(AlertHistory, AlertShorterThanItsGracePeriodIsHidden) {
    AlertHistory history(at(0));
    const Alert brief{.id = {"requests_waiting", "app"}};
    EXPECT_TRUE(history.update({brief}, at(10)).empty());
    EXPECT_EQ(history.healthy_since().unix_seconds(), 0);
    EXPECT_EQ(history.update({brief}, at(11)).size(), 1u);
    EXPECT_TRUE(history.update({}, at(12)).empty());
    EXPECT_EQ(history.healthy_since().unix_seconds(), 11);
}

TEST(AlertDetails, SayHowManyAreMissing) {
    EXPECT_EQ(first_lines({"a", "b"}, 2), (std::vector<std::string>{"a", "b"}));
    EXPECT_EQ(first_lines({"a", "b", "c", "d"}, 1), (std::vector<std::string>{"a", "and 3 more"}));
}

struct RouteOutage : testing::Test {
    static constexpr Ending kRefused{.status = 502, .error = Failure::kConnectRefused};
    static constexpr Ending kGaveUp{.client = Ending::Client::kGaveUp};

    void serve(const Ending& ending, int count) {
        for (int i = 0; i < count; ++i)
            outcomes.add(static_cast<unsigned>(i % 2), ending, 1ms);
    }

    std::vector<Alert> sample() {
        now += 5s;
        const OutcomeCounts totals = outcomes.read();
        return traffic_alerts({{.listener = "inbound",
                                .name = "pay",
                                .counts = {totals},
                                .outage = watch.sample(totals, outcomes.successes_since_outage(), now)}});
    }

    std::vector<Alert> fail_and_recover() {
        serve(kRefused, 3);
        serve({.status = 200}, 5);
        return sample();
    }

    RouteOutcomes outcomes{2};
    RecoveryWatch watch;
    Instant now{1h};
};

TEST_F(RouteOutage, EndsWithFiveSuccessesAfterItsLastFailure) {
    serve({.status = 200}, 9);
    serve(kRefused, 3);
    serve(kGaveUp, 30);
    serve({.status = 200}, 4);
    const std::vector<Alert> alerts = sample();
    ASSERT_EQ(alerts.size(), 2u);
    EXPECT_TRUE(alerts[0].action.starts_with("Start the service"));
    serve({.status = 200}, 1);
    EXPECT_TRUE(sample().empty());
}

TEST_F(RouteOutage, DoesNotEndTheAlertAboutAHandlersErrors) {
    serve({.status = 500}, 1);
    const std::vector<Alert> alerts = fail_and_recover();
    ASSERT_EQ(alerts.size(), 1u);
    EXPECT_EQ(alerts[0].what, "Route pay: 4 of 9 requests failed in the last minute");
    EXPECT_TRUE(alerts[0].action.starts_with("Expand the route"));
}

TEST_F(RouteOutage, KeepsItsAlertIfTheServiceKeepsCrashing) {
    EXPECT_TRUE(fail_and_recover().empty());
    EXPECT_TRUE(fail_and_recover().empty());
    const std::vector<Alert> alerts = fail_and_recover();
    ASSERT_EQ(alerts.size(), 1u);
    EXPECT_TRUE(is_critical(alerts[0]));
    EXPECT_TRUE(alerts[0].action.starts_with("The latest requests succeeded"));
    now += 5min;
    EXPECT_TRUE(fail_and_recover().empty());
}

TEST(Headline, ASilentServiceIsNotWorking) {
    const std::vector<Alert> alerts{alert("app"),
                                    {.id = {"endpoint_not_responding", "app"}, .what = "silent"}};
    EXPECT_EQ(headline_of({.alerts = alerts}).text, "silent");
}

TEST(Headline, WorstProblemComesFirst) {
    HeadlineFacts facts;
    EXPECT_EQ(headline_of(facts).text, "All is well");
    facts.unstopped_retries = 40;
    const std::string duplicates = "40 duplicates with an idempotency key reached the service";
    EXPECT_EQ(headline_of(facts).text, duplicates);

    std::vector alerts{alert("app")};
    facts.alerts = alerts;
    EXPECT_EQ(headline_of(facts).text, "Working, with 1 problem; " + duplicates);
    facts.ready = false;
    EXPECT_EQ(headline_of(facts).text, "Not ready, with 1 problem; " + duplicates);
    alerts[0].severe = true;
    EXPECT_EQ(headline_of(facts).text, "Requests are failing");
    facts.serves_nothing = true;
    EXPECT_EQ(headline_of(facts).text, "No requests can be served: the service is down");
}

}  // namespace
}  // namespace outrider::proxy::alerts_test
