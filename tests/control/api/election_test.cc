// A withdrawal may arrive at any time after its call has ended. It must never take a lock away from its
// holder.
#include "control/api/election.h"

#include <gtest/gtest.h>

#include "control/store/store.h"

namespace outrider::api::election_test {
namespace {

class Withdrawal : public testing::Test {
  protected:
    Withdrawal() {
        for (const Candidate& candidate : {ann_, bob_})
            apply({{}, 0, store::LeaseGrantRequest{candidate.lease, 60}});
    }
    store::Response apply(const store::Command& command) {
        store::Response response = store_.apply(++index_, command).response;
        EXPECT_EQ(response.status, store::Status::kOk);
        return response;
    }
    Entered call(const Candidate& candidate) { return entered_at(apply({{}, 0, enter(candidate)})); }
    // Returns whether the candidate's key is gone afterwards.
    bool withdraws(const Candidate& candidate, Entered entered) {
        apply({{}, 0, withdraw(candidate, entered)});
        store::RangeRequest own;
        own.range.key = candidate.key();
        return store_.range(own, {}).response.kvs.empty();
    }

    const Candidate ann_{"door", {1}, ""};
    const Candidate bob_{"door", {2}, ""};
    store::Store store_;
    std::uint64_t index_ = 0;
};

TEST_F(Withdrawal, DeletesItsKeyAtAnyQueuePosition) {
    const Entered first = call(ann_);
    EXPECT_TRUE(withdraws(bob_, call(bob_)));
    EXPECT_TRUE(withdraws(ann_, first));
}

TEST_F(Withdrawal, IsIgnoredAfterARetryThatKeepsItsPosition) {
    const Entered abandoned = call(ann_);
    EXPECT_EQ(call(ann_).created, abandoned.created);
    EXPECT_FALSE(withdraws(ann_, abandoned));
}

TEST_F(Withdrawal, MayBeRepeatedAfterANewCall) {
    const Entered abandoned = call(ann_);
    EXPECT_TRUE(withdraws(ann_, abandoned));
    call(ann_);
    EXPECT_FALSE(withdraws(ann_, abandoned));
}

TEST_F(Withdrawal, OfASecondCallLeavesTheLockToTheFirst) {
    call(ann_);
    call(bob_);
    EXPECT_FALSE(withdraws(ann_, call(ann_)));
    EXPECT_TRUE(withdraws(bob_, call(bob_)));
}

}  // namespace
}  // namespace outrider::api::election_test
