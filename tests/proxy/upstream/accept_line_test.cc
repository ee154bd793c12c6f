#include "proxy/upstream/accept_line.h"

#include <gtest/gtest.h>

namespace outrider::proxy::accept_line_test {
namespace {

using namespace std::chrono_literals;

struct Connection final : uv::FineTimer {
    void on_timeout(Instant) override {}
    AcceptLine::Waiter waiter{*this};
};

// The loop never runs, so its time does not advance.
class AcceptLineTest : public testing::Test {
  protected:
    Duration next_poll_of(const Connection& connection) { return connection.deadline() - loop_.now(); }
    void poll_in_vain(Connection& connection, int times = 1) {
        for (int i = 0; i < times; ++i)
            line_.wait(timers_, connection.waiter);
    }

    uv::Loop loop_;
    uv::FineTimers timers_{loop_};
    AcceptLine line_;
    Connection first_;
    Connection second_;
};

TEST_F(AcceptLineTest, OnlyTheFirstWaiterPollsQuicklyAndItBacksOff) {
    poll_in_vain(first_);
    poll_in_vain(second_);
    EXPECT_EQ(next_poll_of(first_), 50us);
    EXPECT_EQ(next_poll_of(second_), 2ms);
    poll_in_vain(first_, 10);
    EXPECT_EQ(next_poll_of(first_), 1ms);
}

TEST_F(AcceptLineTest, TheBackOffStartsAgainWhenTheLineMoves) {
    poll_in_vain(first_, 10);
    poll_in_vain(second_);
    line_.leave(timers_, first_.waiter);
    EXPECT_FALSE(first_.scheduled());
    EXPECT_EQ(next_poll_of(second_), 0us);
    poll_in_vain(second_);
    EXPECT_EQ(next_poll_of(second_), 50us);
}

TEST_F(AcceptLineTest, AnExpectedAcceptHastensThePollAndNeverDelaysIt) {
    poll_in_vain(first_, 10);
    line_.expect_accept(timers_);
    EXPECT_EQ(next_poll_of(first_), 50us);
    timers_.schedule(first_, 10us);
    line_.expect_accept(timers_);
    EXPECT_EQ(next_poll_of(first_), 10us);
}

}  // namespace
}  // namespace outrider::proxy::accept_line_test
