#include "proxy/snapshot/reads.h"

#include <gtest/gtest.h>

#include "base/uv/loop.h"

namespace outrider::proxy::reads_test {
namespace {

using namespace std::chrono_literals;

// The member lost one term because its service reported a position below the floor, and is now the leader
// again.
struct ReadsAfterAFall : testing::Test {
    void SetUp() override {
        reads.begin_term({.token = 1, .number = 5});
        ASSERT_FALSE(reads.alerts_loss(uv::read_boot_clock()));
        reads.on_checked("1.4", "ledger", reads.floor());
        ASSERT_TRUE(reads.lost_writes());
        reads.begin_term({.token = 2, .number = 9});
    }

    Reads reads;
};

TEST_F(ReadsAfterAFall, PositionDropInACheckOrReadOnlyRenewsTheAlert) {
    const Instant before = uv::read_boot_clock();
    EXPECT_FALSE(reads.alerts_loss(before + 1h));
    reads.on_checked("2.8", "ledger", reads.floor());
    reads.on_applied("2.8", "ledger", reads.floor(), Reads::ResponseTo::kRead);
    EXPECT_FALSE(reads.lost_writes());
    EXPECT_TRUE(reads.alerts_loss(before + 1h - Duration(1)));
}

TEST_F(ReadsAfterAFall, AWriteOnTopOfOldDataStillEndsTheTerm) {
    reads.on_checked("1.2", "ledger", reads.floor());
    reads.on_applied("3.3", "ledger", reads.floor(), Reads::ResponseTo::kWrite);
    EXPECT_TRUE(reads.lost_writes());
    EXPECT_EQ(reads.reported().highest.number, 9u);
}

}  // namespace
}  // namespace outrider::proxy::reads_test
