#include "control/client/plain_text_advice.h"

#include <gtest/gtest.h>

namespace outrider::client::plain_text_advice_test {
namespace {

TEST(PlainTextAdvice, IsDueOnceEveryEndpointHasTurnedDownTls) {
    PlainTextAdvice advice(2);
    advice.on_failure(0, tls::kPlainTextInsteadOfSecret);
    advice.on_failure(0, tls::kPlainTextInsteadOfSecret);
    advice.on_failure(1, "connection refused");
    EXPECT_FALSE(advice.due());
    advice.on_failure(1, tls::kClosedInsteadOfSecret);
    EXPECT_TRUE(advice.due());
}

TEST(PlainTextAdvice, IsNeverDueAfterAnEndpointHasSpokenTls) {
    PlainTextAdvice advice(1);
    advice.on_tls();
    advice.on_failure(0, tls::kPlainTextInsteadOfSecret);
    EXPECT_FALSE(advice.due());
}

// An endpoint that is an IP address has no resolved addresses.
TEST(PlainTextAdvice, IsNotDueForAnUnreachableAddress) {
    PlainTextAdvice advice(1);
    advice.on_failure(0, "connection refused", /*addresses=*/0);
    EXPECT_FALSE(advice.due());
    advice.on_failure(0, tls::kPlainTextInsteadOfSecret, /*addresses=*/0);
    EXPECT_TRUE(advice.due());
}

TEST(PlainTextAdvice, WaitsForEachAddressOfAName) {
    PlainTextAdvice advice(1);
    advice.on_failure(0, tls::kPlainTextInsteadOfSecret, /*addresses=*/2);
    advice.on_failure(0, "connection refused", /*addresses=*/2);
    advice.on_failure(0, tls::kPlainTextInsteadOfSecret, /*addresses=*/2);
    EXPECT_FALSE(advice.due());
    advice.on_failure(0, tls::kPlainTextInsteadOfSecret, /*addresses=*/2);
    EXPECT_TRUE(advice.due());
}

}  // namespace
}  // namespace outrider::client::plain_text_advice_test
