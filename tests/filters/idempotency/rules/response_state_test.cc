#include "filters/idempotency/rules/response_state.h"

#include <initializer_list>

#include <gtest/gtest.h>

namespace outrider::idempotency::response_state_test {
namespace {

using enum ResponseEvent;

ResponseState after(std::initializer_list<ResponseEvent> events) {
    ResponseState state;
    for (const ResponseEvent event : events)
        state = next_response_state(state, event);
    return state;
}

ClientGets once_settled(ResponseState state, const DeliveryFacts& facts) {
    return client_gets(state, ClaimPhase::kDone, facts);
}

TEST(ResponseState, TheClientWaitsForBothTheResponseAndTheStore) {
    for (const bool streaming : {false, true}) {
        const DeliveryFacts facts{.streaming = streaming, .status = 201};
        EXPECT_EQ(once_settled(after({kHead}), facts), ClientGets::kNothing);
        for (const ClaimPhase claim : {ClaimPhase::kHeld, ClaimPhase::kWithdrawing, ClaimPhase::kReporting})
            EXPECT_EQ(client_gets(after({kHead, kEnd}), claim, facts), ClientGets::kNothing);
        EXPECT_EQ(once_settled(after({kHead, kEnd}), facts), ClientGets::kResponse);
    }
}

TEST(ResponseState, AFailureWaitsForTheStoreUnlessTheResponseStreams) {
    const ResponseState failed = after({kHead, kFailure});
    EXPECT_EQ(client_gets(failed, ClaimPhase::kReporting, {}), ClientGets::kNothing);
    EXPECT_EQ(client_gets(failed, ClaimPhase::kReporting, {.streaming = true}), ClientGets::kFailure);
    EXPECT_EQ(once_settled(failed, {}), ClientGets::kFailure);
}

TEST(ResponseState, AFailureIsFinal) {
    EXPECT_EQ(after({kFailure, kHead, kEnd}).phase, ResponsePhase::kFailed);
    EXPECT_EQ(after({kHead, kEnd, kFailure}).phase, ResponsePhase::kFailed);
}

TEST(ResponseState, ARolledBackResponseFailsAtItsEnd) {
    for (const bool streaming : {false, true}) {
        const DeliveryFacts facts{.streaming = streaming, .status = 201};
        EXPECT_EQ(once_settled(after({kHead, kRolledBack}), facts), ClientGets::kNothing);
        EXPECT_EQ(once_settled(after({kHead, kRolledBack, kEnd}), facts), ClientGets::kFailure);
        EXPECT_EQ(once_settled(after({kHead, kEnd, kRolledBack}), facts), ClientGets::kFailure);
    }
}

TEST(ResponseState, AMarkReplacesAFailureOrAnotherStatus) {
    const ResponseState complete = after({kHead, kEnd});
    const ResponseState failed = after({kHead, kFailure});
    EXPECT_EQ(once_settled(complete, {.status = 201, .mark_status = 201}), ClientGets::kResponse);
    EXPECT_EQ(once_settled(complete, {.status = 500, .mark_status = 201}), ClientGets::kResponseOfMark);
    EXPECT_EQ(once_settled(failed, {.status = 201, .mark_status = 201}), ClientGets::kResponseOfMark);
}

TEST(ResponseState, AMarkNeverReplacesAResponseThatStreams) {
    const DeliveryFacts facts{.streaming = true, .status = 500, .mark_status = 201};
    EXPECT_EQ(once_settled(after({kHead, kEnd}), facts), ClientGets::kResponse);
    EXPECT_EQ(once_settled(after({kHead, kFailure}), facts), ClientGets::kFailure);
}

TEST(ResponseState, AClientThatHasLeftGetsNothing) {
    EXPECT_EQ(once_settled(after({kHead, kEnd}), {.has_client = false}), ClientGets::kNothing);
    EXPECT_EQ(once_settled(after({kFailure}), {.has_client = false, .mark_status = 201}),
              ClientGets::kNothing);
}

TEST(ResponseState, ASlowClientCannotDelayAResponseThatWillBeStored) {
    EXPECT_TRUE(after({}).takes_backpressure(/*too_large=*/false));
    EXPECT_FALSE(after({kHead}).takes_backpressure(/*too_large=*/false));
    EXPECT_TRUE(after({kHead}).takes_backpressure(/*too_large=*/true));
    EXPECT_FALSE(after({kHead, kEnd}).takes_backpressure(/*too_large=*/true));
    EXPECT_FALSE(after({kFailure}).takes_backpressure(/*too_large=*/true));
}

TEST(ResponseState, OnlyAnOwnerWithItsWholeBodyContinuesWithoutItsClient) {
    using enum ClaimPhase;
    for (const bool complete : {false, true}) {
        for (const ClaimPhase phase : {kNew, kDone})
            EXPECT_EQ(step_without_client({phase}, complete), WithoutClient::kEnd);
        for (const ClaimPhase phase : {kClaiming, kAbandoning, kWithdrawing, kReporting})
            EXPECT_EQ(step_without_client({phase}, complete), WithoutClient::kAwaitStore);
        for (const ClaimPhase phase : {kHeld, kReleasing, kReleased, kReclaiming})
            EXPECT_EQ(step_without_client({phase}, complete),
                      complete ? WithoutClient::kContinue : WithoutClient::kAbortUpload);
    }
}

}  // namespace
}  // namespace outrider::idempotency::response_state_test
