#include "base/units.h"

#include <gtest/gtest.h>

namespace outrider::units_test {
namespace {
using namespace std::chrono_literals;

TEST(Duration, ReadsEveryUnit) {
    EXPECT_EQ(parse_duration("10us").value(), 10us);
    EXPECT_EQ(parse_duration("250ms").value(), 250ms);
    EXPECT_EQ(parse_duration("1.5s").value(), 1500ms);
    EXPECT_EQ(parse_duration("2m").value(), 2min);
    EXPECT_EQ(parse_duration("24h").value(), 24h);
    EXPECT_EQ(parse_duration("0").value(), 0s);
}

TEST(Duration, RefusesWhatHasNoUnitOrIsNoNumber) {
    for (const char* bad : {"", "10", "s", "-1s", "1 s", "1.s", "1e3s", "1sec", "99999999999d", "0x1s"}) {
        EXPECT_FALSE(parse_duration(bad).ok()) << bad;
    }
}

TEST(Duration, ShortestFormRoundTrips) {
    for (const Duration d : {Duration(1500ms), Duration(2min), Duration(0s), Duration(1ns)}) {
        EXPECT_EQ(parse_duration(to_string(d)).value(), d) << to_string(d);
    }
}

TEST(Bytes, ReadsBinaryAndDecimalUnits) {
    EXPECT_EQ(parse_bytes("500B").value().value, 500u);
    EXPECT_EQ(parse_bytes("64KiB").value().value, 65536u);
    EXPECT_EQ(parse_bytes("1.5KiB").value().value, 1024u + 512u);
    EXPECT_EQ(parse_bytes("1KB").value().value, 1000u);
    EXPECT_EQ(parse_bytes("0").value().value, 0u);
    for (const char* bad : {"", "64", "64kib", "-1B", "9999999TiB"}) {
        EXPECT_FALSE(parse_bytes(bad).ok()) << bad;
    }
}

TEST(RoughDuration, ChangesUnitAtTwoAndRoundsDown) {
    for (const auto& [seconds, text] : {std::pair<int, const char*>{-5, "0 seconds"},
                                        {1, "1 second"},
                                        {90, "90 seconds"},
                                        {119, "119 seconds"},
                                        {120, "2 minutes"},
                                        {179, "2 minutes"},
                                        {7199, "119 minutes"},
                                        {7200, "2 hours"},
                                        {172'799, "47 hours"},
                                        {172'800, "2 days"}})
        EXPECT_EQ(rough_duration(std::chrono::seconds(seconds)), text);
}

}  // namespace
}  // namespace outrider::units_test
