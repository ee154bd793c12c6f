#include "control/leadership/exec/exec_protocol.h"

#include <gtest/gtest.h>

namespace outrider::leadership {
namespace {
using namespace std::chrono_literals;

constexpr std::string_view kReportText =
    R"({"wrapper":7,"token":9,"running":true,"leaving":false,"start_timeout_ms":60000,"stop_timeout_ms":10000})";
constexpr std::string_view kOrderText = R"({"action":"run","token":9,"lease_left_ms":4700})";

std::string with_replaced(std::string_view text, std::string_view from, std::string_view to) {
    return std::string(text).replace(text.find(from), from.size(), to);
}

TEST(ExecProtocol, KeepsItsFormat) {
    const WrapperReport report{.wrapper = 7, .token = 9, .running = true};
    EXPECT_EQ(encode(report), kReportText);
    EXPECT_EQ(decode_report(kReportText), report);
    const WrapperOrder order{WrapperOrder::Action::kRun, 9, 4700ms};
    EXPECT_EQ(encode(order), kOrderText);
    EXPECT_EQ(decode_order(kOrderText), order);
    EXPECT_EQ(decode_order(encode(WrapperOrder{})), WrapperOrder{});
}

TEST(ExecProtocol, CarriesTheLargestValues) {
    const WrapperReport report{.wrapper = ~std::uint64_t{0},
                               .token = kTokenMax,
                               .running = true,
                               .leaving = true,
                               .start_timeout = kExecDurationMax,
                               .stop_timeout = kExecDurationMax};
    EXPECT_EQ(decode_report(encode(report)), report);
}

TEST(ExecProtocol, NeverRoundsALeaseUp) {
    EXPECT_EQ(decode_order(encode(WrapperOrder{.lease_left = 1999us}))->lease_left, 1ms);
    EXPECT_EQ(decode_order(encode(WrapperOrder{.lease_left = -5s}))->lease_left, 0ms);
}

TEST(ExecProtocol, IgnoresUnknownMembers) {
    EXPECT_TRUE(decode_report(with_replaced(kReportText, "{", R"({"later":[1],)")));
    EXPECT_TRUE(decode_order(with_replaced(kOrderText, "{", R"({"later":[1],)")));
}

TEST(ExecProtocol, RefusesMalformedReports) {
    for (const char* text : {"", "[]", "7", "{}", "{"})
        EXPECT_FALSE(decode_report(text)) << text;
    for (const char* wrapper : {"0", "-7", "7.5", "\"7\"", "18446744073709551616"})
        EXPECT_FALSE(decode_report(with_replaced(kReportText, "7", wrapper))) << wrapper;
    EXPECT_FALSE(decode_report(with_replaced(kReportText, "9", "9007199254740992")));
    EXPECT_FALSE(decode_report(with_replaced(kReportText, "true", "1")));
    EXPECT_FALSE(decode_report(with_replaced(kReportText, "running", "other")));
    EXPECT_FALSE(decode_report(with_replaced(kReportText, "60000", "3600001")));
    EXPECT_FALSE(decode_report(std::string(kReportText) + std::string(kExecMessageBytesMax, ' ')));
}

TEST(ExecProtocol, RefusesMalformedOrders) {
    EXPECT_FALSE(decode_order(with_replaced(kOrderText, "run", "walk")));
    EXPECT_FALSE(decode_order(with_replaced(kOrderText, "9", "0")));
    EXPECT_FALSE(decode_order(with_replaced(kOrderText, "4700", "-1")));
    EXPECT_FALSE(decode_order(with_replaced(kOrderText, "4700", "3600001")));
}

}  // namespace
}  // namespace outrider::leadership
