#include "base/backoff.h"

#include <gtest/gtest.h>

namespace outrider::backoff_test {
namespace {

using namespace std::chrono_literals;

TEST(Backoff, DoublesUpToItsMaximumWithEqualJitter) {
    Random random(1);
    for (unsigned failures = 0; failures < 80; ++failures) {
        const Duration whole = std::min<Duration>(2s, 50ms * (1 << std::min(failures, 6U)));
        for (int i = 0; i < 50; ++i) {
            const Duration wait = backoff(failures, 50ms, 2s, random);
            EXPECT_GE(wait, whole / 2);
            EXPECT_LE(wait, whole);
        }
    }
}

}  // namespace
}  // namespace outrider::backoff_test
