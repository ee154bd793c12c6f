#include "proxy/idempotency/claim_step.h"

#include <gtest/gtest.h>

namespace outrider::proxy::claim_step_test {
namespace {

using enum KeyPolicy;

TEST(ClaimStep, ARefusalIsFinalOnlyIfTheOwnerCannotReport) {
    using namespace idempotency;
    for (const bool may_report : {false, true}) {
        const ClaimResult results[] = {OutcomeUnknown{UnknownReason::kLeasePassed, {}, may_report},
                                       Conflict{ConflictReason::kDoneNotReplayable, 0, may_report}};
        for (const ClaimResult& result : results) {
            const ClaimStep step = step_after_claim(result, kExactlyOnce, config::OnStoreError::kForward, {});
            EXPECT_EQ(problem_for(std::get<RefuseKey>(step).failed.failure).retry_after, may_report);
        }
    }
}

TEST(ClaimStep, AnUnknownOutcomeBlamesTheMarkOnlyOnExactlyOnceRoutes) {
    const std::string_view detail = problem_for(Failure::kKeyUnknownLost).detail;
    EXPECT_NE(detail.find("on an exactly-once route, because the service did not mark"),
              std::string_view::npos);
}

TEST(ClaimStep, OnlyASettingForwardsARequestWithoutItsStore) {
    for (const KeyPolicy policy :
         {kAtMostOnce, kReexecute, kExactlyOnce, kDeduplicated, kWebhook, kContent}) {
        for (const auto setting : {config::OnStoreError::kReject, config::OnStoreError::kForward}) {
            const ClaimStep step = step_after_claim(idempotency::StoreFailed{}, policy, setting, {});
            EXPECT_EQ(std::holds_alternative<ForwardUnprotected>(step),
                      policy == kContent || setting == config::OnStoreError::kForward);
        }
    }
}

}  // namespace
}  // namespace outrider::proxy::claim_step_test
