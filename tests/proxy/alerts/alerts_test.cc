#include "proxy/alerts/alerts.h"

#include <gtest/gtest.h>

#include "proxy/alerts/headline.h"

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
