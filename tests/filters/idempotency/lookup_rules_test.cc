// Tests what a lookup reads from a response, and what follows from it.
#include "filters/idempotency/lookup_rules.h"

#include <string>

#include <gtest/gtest.h>

namespace outrider::filters::lookup_rules_test {
namespace {
using namespace std::chrono_literals;
using enum LookupAnswer::Kind;

const LookupQuestion kDocument{.target = "/", .match = {{"/ref", "order-1"}, {"/state", "paid"}}};
const LookupQuestion kList{.target = "/", .list = "/results", .match = kDocument.match};
const std::string kPaid = R"({"ref": "order-1", "state": "paid", "cents": 12345678901234567890})";

LookupAnswer in_list(const std::string& items) {
    return read_answer(kList, 200, R"({"results": [)" + items + "]}");
}

TEST(LookupAnswer, IsFoundOnlyWithExactlyOneMatch) {
    EXPECT_EQ(in_list(kPaid).text, kPaid);
    EXPECT_EQ(in_list(R"({"ref": "order-10"}, )" + kPaid + ", 7").text, kPaid);
    EXPECT_EQ(read_answer(kDocument, 200, "\xef\xbb\xbf " + kPaid + "\r\n").text, kPaid);
    for (const std::string& items :
         {kPaid + "," + kPaid, std::string(R"({"ref": "order-10", "state": "paid"})"),
          std::string(R"({"ref": "order-1", "state": "pending"})"), std::string("null"),
          std::string(R"({"ref": "order-2", "ref": "order-1", "state": "paid"})")})
        EXPECT_EQ(in_list(items).kind, kUnclear) << items;
}

TEST(LookupAnswer, IsAbsentOnlyInTheWayThatTheSettingsName) {
    EXPECT_EQ(in_list("").kind, kAbsent);
    EXPECT_EQ(read_answer(kDocument, 404, "").kind, kAbsent);
    EXPECT_EQ(read_answer(kList, 404, "").kind, kUnclear);
    for (const char* const body : {"", "[]", "{}", R"({"results": null})", "<html>"}) {
        EXPECT_EQ(read_answer(kList, 200, body).kind, kUnclear) << body;
        EXPECT_EQ(read_answer(kDocument, 200, body).kind, kUnclear) << body;
    }
    for (const int status : {201, 204, 302, 410, 429, 500})
        EXPECT_EQ(read_answer(kDocument, status, kPaid).kind, kUnclear) << status;
    EXPECT_EQ(read_answer(kDocument, 403, "").kind, kDenied);
}

TEST(LookupAnswer, ComparesNumbersAndBooleansAsText) {
    const LookupQuestion question{.target = "/", .match = {{"/id", "10"}, {"/paid", "true"}}};
    EXPECT_EQ(read_answer(question, 200, R"({"id": 10, "paid": true})").kind, kFound);
    EXPECT_EQ(read_answer(question, 200, R"({"id": 1e1, "paid": true})").kind, kUnclear);
}

TEST(LookupShape, LetsOnlyTheMembersOfTheResponseThrough) {
    const ResponseShape shape = shape_of(201, R"({"ref": "a", "cents": 1})");
    EXPECT_EQ(body_from(shape, kPaid), R"({"ref":"order-1","cents":12345678901234567890})");
    EXPECT_EQ(body_from(shape, R"({"ref": "order-1"})"), std::nullopt);
    EXPECT_EQ(body_from(shape_of(204, ""), kPaid), "");
    EXPECT_EQ(body_from(shape_of(200, "<html>"), kPaid), std::nullopt);
    EXPECT_EQ(body_from(shape_of(200, std::nullopt), kPaid), std::nullopt);
}

TEST(LookupProof, IsContradictedOnlyByAClearAnswer) {
    for (const auto kind : {kUnclear, kDenied, kAbsent, kFound}) {
        EXPECT_EQ(contradiction_in(201, {.kind = kind}).empty(), kind != kAbsent);
        EXPECT_EQ(contradiction_in(402, {.kind = kind}).empty(), kind != kFound);
    }
    const Proof proven{.shape = shape_of(201, "{}")};
    const Proof off{.off_until = 100, .contradiction = "why"};
    EXPECT_EQ(merged(proven, off, /*own_is_newer=*/true), off);
    EXPECT_EQ(merged(off, proven, /*own_is_newer=*/false), off);
    EXPECT_EQ(merged({}, proven, /*own_is_newer=*/true), proven);
}

constexpr BlockedRetry kSafe{
    .standing = Standing::kProven, .was_absent = true, .answer = kAbsent, .age = 5s, .after = 5s};

template <typename Member, typename Value>
LookupStep step_with(Member BlockedRetry::* member, Value value, BlockedRetry retry = kSafe) {
    retry.*member = value;
    return next_lookup_step(retry);
}

TEST(LookupStep, ExecutesOnlyIfEveryConditionHolds) {
    using enum LookupStep;
    EXPECT_EQ(next_lookup_step(kSafe), kExecute);
    EXPECT_EQ(step_with(&BlockedRetry::standing, Standing::kUnproven), kAsUsual);
    EXPECT_EQ(step_with(&BlockedRetry::standing, Standing::kUnread), kWait);
    EXPECT_EQ(step_with(&BlockedRetry::was_absent, /*value=*/false), kAsUsual);
    EXPECT_EQ(step_with(&BlockedRetry::error_repeats, 2U), kExecute);
    EXPECT_EQ(step_with(&BlockedRetry::error_repeats, 3U), kAsUsual);
    EXPECT_EQ(step_with(&BlockedRetry::age, 4999ms), kWait);
    EXPECT_EQ(step_with(&BlockedRetry::after, std::nullopt), kWait);
    EXPECT_EQ(step_with(&BlockedRetry::answer, std::nullopt), kAsk);
    EXPECT_EQ(step_with(&BlockedRetry::answer, kUnclear), kWait);
    EXPECT_EQ(step_with(&BlockedRetry::answer, kDenied), kGiveUp);
    EXPECT_EQ(step_with(&BlockedRetry::answer, kFound), kFinish);

    BlockedRetry late = kSafe;
    late.time_is_up = true;
    EXPECT_EQ(step_with(&BlockedRetry::answer, kUnclear, late), kGiveUp);
    EXPECT_EQ(step_with(&BlockedRetry::answer, kFound, late), kFinish);
}

}  // namespace
}  // namespace outrider::filters::lookup_rules_test
