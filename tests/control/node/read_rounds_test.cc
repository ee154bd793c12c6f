#include "control/node/read_rounds.h"

#include <algorithm>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

namespace outrider::node::read_rounds_test {
namespace {

using namespace std::chrono_literals;
using testing::ElementsAre;
using testing::IsEmpty;

constexpr Instant t0{};
constexpr Duration kRetryAge = 1s;

class ReadRoundsTest : public testing::Test {
  protected:
    static std::vector<std::uint64_t> numbers(const ReadRounds::Items& items) {
        std::vector<std::uint64_t> out;
        for (const ReadRounds::Item& item : items)
            out.push_back(item.sequence);
        std::sort(out.begin(), out.end());
        return out;
    }
    // Adds a read, and records that the leader was asked to confirm it.
    void read(std::uint64_t sequence, std::uint64_t context, Instant now) {
        rounds_.add({.sequence = sequence});
        rounds_.ask(context, now);
    }
    std::vector<std::uint64_t> retry(Instant now, Duration age = kRetryAge) {
        return numbers(rounds_.retry_overdue(now, age, [this](const ReadRounds::Item& item) {
            return std::find(gone_.begin(), gone_.end(), item.sequence) == gone_.end();
        }));
    }
    std::vector<std::uint64_t> confirmed(std::uint64_t context) {
        return numbers(rounds_.confirmed(context));
    }
    std::vector<std::uint64_t> refused(std::uint64_t context) { return numbers(rounds_.refused(context)); }

    ReadRounds rounds_;
    std::vector<std::uint64_t> gone_;
};

// The leader responds more slowly than the follower retries: the first response arrives after the third
// request.
TEST_F(ReadRoundsTest, AResponseCountsEvenAfterItsReadsWereRetried) {
    read(1, 10, t0);
    for (const std::uint64_t context : {11, 12}) {
        const Instant now = t0 + static_cast<std::int64_t>(context - 10) * kRetryAge;
        EXPECT_THAT(retry(now), IsEmpty());
        ASSERT_TRUE(rounds_.waiting());
        rounds_.ask(context, now);
    }
    EXPECT_THAT(confirmed(10), ElementsAre(1));
    EXPECT_THAT(confirmed(11), IsEmpty());
    EXPECT_THAT(confirmed(12), IsEmpty());
}

TEST_F(ReadRoundsTest, RetryCountsWhenTheFirstRequestWasLost) {
    read(1, 10, t0);
    retry(t0 + kRetryAge);
    rounds_.ask(11, t0 + kRetryAge);
    EXPECT_THAT(confirmed(11), ElementsAre(1));
    EXPECT_FALSE(rounds_.waiting());
}

TEST_F(ReadRoundsTest, AResponseDoesNotConfirmReadsThatCameAfterItsRequest) {
    read(1, 10, t0);
    retry(t0 + kRetryAge);
    read(2, 11, t0 + kRetryAge);
    EXPECT_THAT(confirmed(10), ElementsAre(1));
    EXPECT_THAT(confirmed(11), ElementsAre(2));
}

TEST_F(ReadRoundsTest, AreRetriedOnlyWhenTheirLastRequestIsOld) {
    read(1, 10, t0);
    retry(t0 + kRetryAge - 1ms);
    EXPECT_FALSE(rounds_.waiting());
    retry(t0 + kRetryAge);
    rounds_.ask(11, t0 + kRetryAge);
    retry(t0 + kRetryAge + kRetryAge / 2);
    EXPECT_FALSE(rounds_.waiting());
}

TEST_F(ReadRoundsTest, AResponseBeforeTheRetryCancelsTheRetry) {
    read(1, 10, t0);
    retry(t0 + kRetryAge);
    EXPECT_TRUE(rounds_.waiting());
    EXPECT_THAT(confirmed(10), ElementsAre(1));
    EXPECT_FALSE(rounds_.waiting());
}

TEST_F(ReadRoundsTest, RefusalCountsWhenNoOtherRequestIsPending) {
    read(1, 10, t0);
    EXPECT_THAT(refused(10), ElementsAre(1));

    read(2, 11, t0);
    retry(t0 + kRetryAge);
    EXPECT_THAT(refused(11), IsEmpty());  // waits for the next request
    rounds_.ask(12, t0 + kRetryAge);
    retry(t0 + 2 * kRetryAge);
    rounds_.ask(13, t0 + 2 * kRetryAge);
    EXPECT_THAT(refused(12), IsEmpty());
    EXPECT_THAT(confirmed(13), ElementsAre(2));
}

TEST_F(ReadRoundsTest, AnItemThatMustNotBeRetriedIsReturnedAndNotConfirmed) {
    rounds_.add({.sequence = 1});
    rounds_.add({.sequence = 2});
    rounds_.ask(10, t0);
    gone_ = {1};
    EXPECT_THAT(retry(t0, 0s), ElementsAre(1));
    EXPECT_THAT(confirmed(10), ElementsAre(2));
    read(3, 11, t0);
    gone_ = {3};
    EXPECT_THAT(retry(t0, 0s), ElementsAre(3));
    EXPECT_FALSE(rounds_.waiting());
    EXPECT_THAT(confirmed(11), IsEmpty());
}

}  // namespace
}  // namespace outrider::node::read_rounds_test
