#include "base/expect.h"

#include <cstdint>

#include <gtest/gtest.h>

namespace outrider::expect_test {
namespace {

TEST(ExpectDeathTest, ABrokenInvariantAbortsATest) {
    GTEST_FLAG_SET(death_test_style, "threadsafe");
    EXPECT_DEATH((void)expect(false, "one is two"), "invariant broken: one is two .*expect_test.cc");
}

TEST(Expect, InProductionABrokenInvariantIsCountedAndReturned) {
    const std::uint64_t before = expect_failures();
    set_expect_aborts(false);
    EXPECT_TRUE(expect(true, "one is one"));
    EXPECT_EQ(expect_failures(), before);
    EXPECT_FALSE(expect(false, "one is two"));
    EXPECT_EQ(expect_failures(), before + 1);
    set_expect_aborts(true);
}

}  // namespace
}  // namespace outrider::expect_test
