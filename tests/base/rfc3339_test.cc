#include "base/rfc3339.h"

#include <gtest/gtest.h>

namespace outrider {
namespace {

constexpr std::int64_t kLeapDayMicros = 1'709'168'523'000'000;  // 2024-02-29T01:02:03Z

TEST(Rfc3339, DropsTheFraction) {
    EXPECT_EQ(rfc3339({0}), "1970-01-01T00:00:00Z");
    EXPECT_EQ(rfc3339({kLeapDayMicros + 999'999}), "2024-02-29T01:02:03Z");
}

TEST(Rfc3339, AMicroTimeAlwaysHasSixDecimals) {
    EXPECT_EQ(rfc3339_micros({kLeapDayMicros}), "2024-02-29T01:02:03.000000Z");
    EXPECT_EQ(rfc3339_micros({kLeapDayMicros + 42}), "2024-02-29T01:02:03.000042Z");
    EXPECT_EQ(rfc3339_micros({-1}), "1970-01-01T00:00:00.000000Z");
}

TEST(Rfc3339, WritesEveryTimeThatAStoreCanReturn) {
    EXPECT_EQ(rfc3339({INT64_MAX}), "294247-01-10T04:00:54Z");
    EXPECT_TRUE(rfc3339({INT64_MIN}).ends_with("-12-21T19:59:06Z"));
}

TEST(Rfc3339, ParsesOffsetsAndIgnoresFractions) {
    for (const char* text : {"2024-02-29T01:02:03Z", "2024-02-29T01:02:03.987654Z",
                             "2024-02-29T03:32:03+02:30", "2024-02-28T23:02:03.5-02:00"})
        EXPECT_EQ(parse_rfc3339(text).value_or(WallTime{}).unix_micros, kLeapDayMicros) << text;
}

TEST(Rfc3339, RejectsEverythingElse) {
    for (const char* text : {"", "yesterday", "2024-02-29", "2024-02-29T01:02:03", "2023-02-29T01:02:03Z",
                             "2024-2-29T01:02:03Z", " 2024-02-29T01:02:03Z", "2024-02-29T01:02:03Zx",
                             "2024-02-29T01:02:03+24:00", "2024-02-29T01:02:03+0200"})
        EXPECT_FALSE(parse_rfc3339(text)) << text;
}

}  // namespace
}  // namespace outrider
