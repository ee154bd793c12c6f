#include "proxy/telemetry/path_table.h"

#include <algorithm>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "proxy/alerts/traffic_alerts.h"
#include "proxy/telemetry/traffic_report.h"

namespace outrider::proxy::path_table_test {
namespace {
using namespace std::chrono_literals;
using enum RequestOutcome;
using testing::ElementsAre;
using testing::Field;

PathRequest served(std::string_view path, Duration wait = 1ms) {
    return {.route = "app", .method = "GET", .path = path, .wait = wait, .response_time = wait};
}

PathRequest waiting(std::string_view path, Duration wait) {
    return {.route = "app", .method = "GET", .path = path, .wait = wait, .head_missing = true};
}

// Spells the number in letters, so that the path is not folded.
std::string word_path(int number) {
    std::string path = "/";
    for (const char digit : std::to_string(number))
        path += static_cast<char>(digit - '0' + 'a');
    return path;
}

class Paths : public testing::Test {
  protected:
    std::vector<PathReport> report(const std::vector<PathRequest>& in_flight = {}) {
        PathReports own = table_.report(now_);
        for (const PathRequest& request : in_flight)
            table_.add_in_flight(request, own);
        return merge_paths({own, other_worker_.report(now_)});
    }
    PathCounts counts_of(std::string_view path) {
        const std::vector<PathReport> paths = report();
        const auto found = std::ranges::find(paths, path, &PathReport::path);
        return found != paths.end() ? found->minute : PathCounts{};
    }
    bool warns_about_ten(const PathRequest& request) {
        return overdue_alert(report(std::vector(10, request))).has_value();
    }
    void scan(RequestOutcome outcome) {
        for (int i = 1000; i < 11'000; ++i)
            table_.record(served(word_path(i)), outcome, now_);
    }

    Instant now_{1h};
    PathTable table_;
    PathTable other_worker_;
};

TEST_F(Paths, SumsTheLastMinuteOfAllWorkersWithIdsFolded) {
    table_.record(served("/orders/1", 3ms), kSuccess, now_);
    now_ += 59s;
    other_worker_.record(served("/orders/2", 1ms), kFailure, now_);
    const PathCounts both = counts_of("/orders/{id}");
    EXPECT_EQ(both.requests, 2u);
    EXPECT_EQ(both.failures, 1u);
    EXPECT_EQ(both.mean_wait(), 2ms);
    EXPECT_EQ(both.longest_wait, 3ms);
    now_ += 1s;
    EXPECT_EQ(counts_of("/orders/{id}").requests, 1u);
    now_ += 48h;
    EXPECT_TRUE(report().empty());
}

TEST_F(Paths, EachSeedHasItsOwnCountsForAPath) {
    PathRequest other = served("/orders");
    other.route = "other";
    ++other.seed;
    table_.record(served("/orders"), kSuccess, now_);
    table_.record(other, kSuccess, now_);
    EXPECT_EQ(report().size(), 2u);
}

TEST_F(Paths, WarnsWhenTenRequestsLackResponseHeadersForFiveSeconds) {
    EXPECT_FALSE(warns_about_ten(waiting("/export", 4999ms)));
    EXPECT_FALSE(overdue_alert(report(std::vector(9, waiting("/export", 1h)))));
    EXPECT_TRUE(warns_about_ten(waiting("/export", 5s)));
}

TEST_F(Paths, OverdueRequestsAreCriticalAfterTwoMinutesOrWhenAClientGivesUp) {
    const auto critical_after = [&](Duration wait) {
        return is_critical(overdue_alert(report(std::vector(10, waiting("/poll", wait)))).value());
    };
    EXPECT_FALSE(critical_after(119s));
    EXPECT_TRUE(critical_after(120s));

    PathRequest abandoned = waiting("/poll", 10s);
    abandoned.gave_up = true;
    table_.record(abandoned, kRejection, now_);
    EXPECT_TRUE(critical_after(5s));
}

TEST_F(Paths, OneClientThatGivesUpIsCriticalWhileNoRequestSucceeds) {
    PathRequest abandoned = waiting("/pay", 5s);
    abandoned.gave_up = true;
    table_.record(served("/favicon.ico"), kRejection, now_);
    table_.record(abandoned, kRejection, now_);
    const Alert alert = overdue_alert(report()).value();
    EXPECT_TRUE(is_critical(alert));
    EXPECT_EQ(alert.what, "GET /pay: 1 request got no response in time during the last minute");

    for (const RequestOutcome outcome : {kSuccess, kRedirect}) {
        now_ += 1min;
        table_.record(abandoned, kRejection, now_);
        other_worker_.record(served("/other"), outcome, now_);
        EXPECT_FALSE(overdue_alert(report()));
    }
}

TEST_F(Paths, ThreeClientsInARowThatGiveUpShowAFrozenRoute) {
    const auto give_up = [&](PathTable& worker, const char* path, Duration wait) {
        now_ += 1s;
        PathRequest request = waiting(path, wait);
        request.gave_up = true;
        worker.record(request, kRejection, now_);
        return frozen_alert(report()).has_value();
    };
    table_.record(served("/poll", 30s), kSuccess, now_);
    for (int i = 0; i < 3; ++i) {
        EXPECT_FALSE(give_up(table_, "/poll", 20s));
        EXPECT_FALSE(give_up(table_, "/search", 900ms));
    }
    EXPECT_FALSE(give_up(table_, "/pay", 3s));
    EXPECT_FALSE(give_up(other_worker_, "/pay", 3s));
    EXPECT_TRUE(give_up(table_, "/refund", 3s));

    other_worker_.record(served("/other"), kSuccess, now_);
    EXPECT_FALSE(give_up(table_, "/pay", 3s));
    EXPECT_FALSE(give_up(table_, "/pay", 3s));
    EXPECT_TRUE(give_up(table_, "/pay", 3s));
    now_ += 1min;
    EXPECT_FALSE(frozen_alert(report()));
}

TEST_F(Paths, AQuietServiceRaisesNoAlertForAFastCancelOrAnAbandonedLongPoll) {
    table_.record(served("/poll", 30s), kSuccess, now_);
    now_ += 2min;
    for (PathRequest abandoned : {waiting("/search", 4s), waiting("/poll", 29s)}) {
        abandoned.gave_up = true;
        table_.record(abandoned, kRejection, now_);
        other_worker_.record(abandoned, kRejection, now_);
    }
    EXPECT_FALSE(overdue_alert(report()));
}

TEST_F(Paths, ClientsThatGaveUpCountForAMinuteOverAllPaths) {
    for (int i = 0; i < 10; ++i)
        table_.record(waiting(i < 7 ? "/export/1" : "/other", 10s), kRejection, now_);
    EXPECT_EQ(
        overdue_alert(report()).value().what,
        "GET /export/{id} and 1 other path: 10 requests got no response in time during the last minute");
    now_ += 1min;
    EXPECT_FALSE(overdue_alert(report()));
}

TEST_F(Paths, ASlowResponseAtAnyWorkerExcusesTwiceItsTimeForAnHour) {
    other_worker_.record(served("/poll", 30s), kSuccess, now_);
    now_ += 59min;
    EXPECT_FALSE(warns_about_ten(waiting("/poll", 59s)));
    EXPECT_TRUE(warns_about_ten(waiting("/poll", 60s)));
    EXPECT_TRUE(warns_about_ten(waiting("/other", 5s)));
    now_ += 1min;
    EXPECT_TRUE(warns_about_ten(waiting("/poll", 5s)));
}

TEST_F(Paths, ASlowResponseExcusesClientsThatGiveUpOnlyForItsOwnTimeAndFiveMinutes) {
    const auto warns_if_ten_give_up_after = [&](Duration wait) {
        PathRequest request = waiting("/pay", wait);
        request.gave_up = true;
        now_ += 1min;
        for (int i = 0; i < 10; ++i)
            table_.record(request, kRejection, now_);
        return overdue_alert(report()).has_value();
    };
    for (PathTable* const worker : {&other_worker_, &table_}) {
        worker->record(served("/pay", 8s), kSuccess, now_);
        EXPECT_FALSE(warns_if_ten_give_up_after(7s));
        EXPECT_TRUE(warns_if_ten_give_up_after(9s));
        now_ += 2min;
        EXPECT_TRUE(warns_if_ten_give_up_after(5s));
        EXPECT_FALSE(warns_if_ten_give_up_after(4s));
    }
}

TEST(RecentEvictions, ManyAddressesDoNotHideTheWorstOne) {
    RecentEvictions recent;
    const Instant now{1h};
    for (int i = 0; i < 1000; ++i) {
        recent.record({.client = "10.0.0.1", .route = "pay"}, now);
        recent.record({.client = "::" + std::to_string(i), .route = ""}, now);
    }
    EXPECT_EQ(recent.counts(now).size(), RecentEvictions::kSourcesMax);
    EXPECT_EQ(eviction_alert(recent.counts(now)).value().details[0],
              "1000 requests from 10.0.0.1 on route pay");
    EXPECT_FALSE(eviction_alert(recent.counts(now + 1min)));
}

TEST_F(Paths, SlowResponseHeadersExcuseOthersBeforeTheBodyEnds) {
    std::vector<PathRequest> in_flight(10, waiting("/report", 20s));
    in_flight.push_back(served("/report", 30s));
    EXPECT_FALSE(overdue_alert(report(in_flight)));
}

TEST_F(Paths, APossibleStreamCountsOnlyAfterACallHasSucceeded) {
    PathRequest call = waiting("/shop.Orders/Get", 1min);
    call.may_be_stream = true;
    EXPECT_FALSE(warns_about_ten(call));
    table_.record(served(call.path), kSuccess, now_);
    EXPECT_TRUE(warns_about_ten(call));
}

TEST_F(Paths, AScannerThatIsRejectedReplacesNoServedPath) {
    for (int i = 0; i < 100; ++i)
        table_.record(served(word_path(i)), kSuccess, now_);
    scan(kRejection);
    EXPECT_EQ(report().size(), PathTable::kPathsMax);
    for (int i = 0; i < 100; ++i)
        EXPECT_EQ(counts_of(word_path(i)).requests, 1u) << i;
}

// A single-page application responds to every path with 200.
TEST_F(Paths, AScannerThatIsServedReplacesNoBusySlowOrFailingPath) {
    table_.record(served("/report", 30s), kSuccess, now_);
    now_ += 30min;
    scan(kSuccess);
    table_.record(served("/busy"), kSuccess, now_);
    table_.record(served("/busy"), kSuccess, now_);
    table_.record(served("/fails"), kFailure, now_);
    scan(kSuccess);
    EXPECT_EQ(counts_of("/busy").requests, 2u);
    EXPECT_EQ(counts_of("/fails").failures, 1u);
    EXPECT_FALSE(warns_about_ten(waiting("/report", 30s)));
}

TEST_F(Paths, APathThatHangsEntersATableOfBusyPaths) {
    for (int i = 0; i < 10'000; ++i)
        table_.record(served(word_path(i / 5)), kSuccess, now_);
    table_.record(waiting("/export", 10s), kRejection, now_);
    scan(kSuccess);
    EXPECT_EQ(counts_of("/export").overdue, 1u);
}

TEST_F(Paths, RequestsInFlightAddABoundedNumberOfPaths) {
    PathReports reports;
    for (int i = 0; i < 5000; ++i)
        table_.add_in_flight(waiting(word_path(i), 1min), reports);
    EXPECT_EQ(reports.size(), 2 * PathTable::kPathsMax);
}

TEST_F(Paths, NotablePathsAreOverdueFailingSlowOrBusy) {
    for (const char* const path : {"/busy", "/busy", "/rare"})
        table_.record(served(path), kSuccess, now_);
    table_.record(served("/slow", 3s), kSuccess, now_);
    table_.record(served("/fails"), kFailure, now_);
    const auto is = [](const char* path) { return Field(&PathReport::path, path); };
    EXPECT_THAT(notable_paths(report({waiting("/hangs", 9s)}), 1),
                ElementsAre(is("/hangs"), is("/fails"), is("/slow"), is("/busy")));
}

TEST(OpenRequests, StreamsGetOnlyTheCapacityLeftByOtherRequests) {
    std::vector<OpenRequest> requests{{.age = 1h, .waits_for = WaitsFor::kStream},
                                      {.age = 9s, .waits_for = WaitsFor::kResponseHead},
                                      {.age = 2h, .waits_for = WaitsFor::kStream}};
    keep_oldest(requests, 2);
    EXPECT_THAT(requests, ElementsAre(Field(&OpenRequest::age, 2h), Field(&OpenRequest::age, 9s)));
}

}  // namespace
}  // namespace outrider::proxy::path_table_test
