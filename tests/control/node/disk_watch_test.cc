#include "control/node/disk_watch.h"

#include <gtest/gtest.h>

namespace outrider::node::disk_watch_test {
namespace {

using namespace std::chrono_literals;

// Write number n holds entry n.
class DiskWatchTest : public testing::Test {
  protected:
    void write(std::uint64_t n, Duration at) {
        raft::Effects effects;
        effects.write = {n};
        effects.append.emplace_back().index = {n};
        watch_.on_step(effects, {}, Instant(at));
    }
    void commit(std::uint64_t n, Duration at) { watch_.on_step({}, {n}, Instant(at)); }
    void sync(std::uint64_t n, Duration at) { watch_.on_durable({n}, Instant(at)); }
    bool lags(Duration at) const { return watch_.lags(Instant(at)); }

    DiskWatch watch_{1s};
};

TEST_F(DiskWatchTest, ACommittedEntryMayWaitForAnElectionTimeout) {
    write(1, 0s);
    EXPECT_FALSE(lags(1h)) << "no majority has done better";
    commit(1, 10ms);
    EXPECT_FALSE(lags(1009ms));
    EXPECT_TRUE(lags(1010ms));
    sync(1, 5s);
    EXPECT_FALSE(lags(5s));
}

TEST_F(DiskWatchTest, ASlowCommitAllowsThreeTimesAsLong) {
    write(1, 0s);
    commit(1, 2s);
    EXPECT_FALSE(lags(7999ms));
    EXPECT_TRUE(lags(8s));
}

TEST_F(DiskWatchTest, UnderLoadTheLagEndsWithTheFirstTimelyWrite) {
    write(1, 0s);
    commit(1, 10ms);
    write(2, 5s);
    sync(1, 5s);
    EXPECT_TRUE(lags(5s));
    write(3, 5s);
    commit(3, 5010ms);
    sync(2, 5020ms);
    EXPECT_FALSE(lags(5020ms));
    EXPECT_TRUE(lags(7s));
}

}  // namespace
}  // namespace outrider::node::disk_watch_test
