#include "filters/batch/batch_response.h"

#include <gtest/gtest.h>

namespace outrider::filters::batch_response_test {
namespace {

using enum AfterRefusal;

TEST(AfterRefusal, ItemsAreResentOnlyIfThatIsHarmless) {
    const struct {
        int status;
        AfterRefusal may_double, atomic, safe;
    } rows[] = {
        {400, kUnknown, kSendHalves, kSendHalves},       {413, kUnknown, kSendHalves, kSendHalves},
        {422, kUnknown, kSendHalves, kSendHalves},       {404, kShareStatus, kSendHalves, kSendHalves},
        {409, kShareStatus, kSendHalves, kSendHalves},   {500, kShareStatus, kShareStatus, kSendHalves},
        {402, kShareStatus, kSendHalves, kSendHalves},   {451, kShareStatus, kSendHalves, kSendHalves},
        {307, kShareStatus, kShareStatus, kShareStatus}, {401, kShareStatus, kShareStatus, kShareStatus},
        {408, kShareStatus, kShareStatus, kShareStatus}, {429, kShareStatus, kShareStatus, kShareStatus},
        {503, kShareStatus, kShareStatus, kShareStatus}, {504, kShareStatus, kShareStatus, kShareStatus},
    };
    for (const auto& row : rows) {
        EXPECT_EQ(after_refusal(row.status, "", SecondTry::kMayDouble), row.may_double) << row.status;
        EXPECT_EQ(after_refusal(row.status, "", SecondTry::kAtomic), row.atomic) << row.status;
        EXPECT_EQ(after_refusal(row.status, "", SecondTry::kSafe), row.safe) << row.status;
    }
}

TEST(AfterRefusal, A500OfClickHouseCountsAsA400OnlyIfItBlamesARow) {
    constexpr std::string_view kBadRow = "Code: 27, e.displayText() = DB::Exception: Cannot parse input";
    EXPECT_EQ(after_refusal(500, kBadRow, SecondTry::kAtomic), kSendHalves);
    EXPECT_EQ(after_refusal(500, kBadRow, SecondTry::kMayDouble), kUnknown);
    EXPECT_EQ(after_refusal(503, kBadRow, SecondTry::kAtomic), kShareStatus);
    constexpr std::string_view kBadEnum = "Code: 49, DB::Exception: Unknown element 'z': (at row 2)";
    EXPECT_EQ(after_refusal(500, kBadEnum, SecondTry::kAtomic), kSendHalves);
    const std::string division = "Code: 153, e.displayText() = DB::Exception: Division by zero";
    EXPECT_EQ(after_refusal(500, division, SecondTry::kAtomic), kSendHalves);
    EXPECT_EQ(after_refusal(500, division + ": while pushing to view v", SecondTry::kAtomic), kUnknown);
    EXPECT_EQ(after_refusal(500, "Code: 469. DB::Exception: Constraint", SecondTry::kAtomic), kSendHalves);
    for (const char* body : {"Code: 49, DB::Exception", "Code: 319. DB::Exception: Unknown status",
                             "Code: 271, DB::Exception", "Code: 27, no"})
        EXPECT_EQ(after_refusal(500, body, SecondTry::kAtomic), kShareStatus) << body;
}

}  // namespace
}  // namespace outrider::filters::batch_response_test
