#include "proxy/upstream/pipeline.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

namespace outrider::proxy::pipeline_test {
namespace {
using namespace std::chrono_literals;
using testing::ElementsAre;
using testing::IsEmpty;
using Id = PipelineRequestId;
using Refusal = Pipeline::Refusal;

const Instant t0{1000s};
constexpr std::size_t kDepth = 4;
constexpr ResponseOrder kTrusted = ResponseOrder::kTrusted;

void push(Pipeline& pipeline, std::uint64_t id) {
    pipeline.push(Id{id}, RequestTag{id});
}
void send(Pipeline& pipeline, std::uint64_t id) {
    push(pipeline, id);
    pipeline.sending(Id{id});
    pipeline.sent(Id{id});
}
void respond(Pipeline& pipeline) {
    pipeline.response_head({});
    pipeline.response_end();
}

// Returns a pipeline that has sent the requests 101 and 102 together, and has the first response.
Pipeline in_proof(std::size_t depth = kDepth) {
    Pipeline pipeline(depth, kTrusted);
    send(pipeline, 101);
    send(pipeline, 102);
    respond(pipeline);
    return pipeline;
}
Pipeline proven(std::size_t depth = kDepth) {
    Pipeline pipeline = in_proof(depth);
    respond(pipeline);
    return pipeline;
}

TEST(Pipeline, ResponsesBelongToRequestsInTheirOrder) {
    Pipeline pipeline(kDepth, kTrusted);
    send(pipeline, 1);
    send(pipeline, 2);
    EXPECT_EQ(pipeline.front(), Id{1});
    EXPECT_EQ(pipeline.response_head({}).to, Id{1});
    EXPECT_EQ(pipeline.response_end().to, Id{1});
    EXPECT_EQ(pipeline.response_head({}).to, Id{2});
    EXPECT_EQ(pipeline.response_end().to, Id{2});
    EXPECT_EQ(pipeline.in_flight(), 0u);
    EXPECT_EQ(pipeline.completed(), 2u);
    EXPECT_EQ(pipeline.completed_pipelined(), 1u);
    EXPECT_FALSE(pipeline.ended());
}

TEST(Pipeline, ARequestBehindOneThatLeftUnsentGetsItsOwnResponse) {
    Pipeline pipeline = proven();
    send(pipeline, 1);
    push(pipeline, 2);
    push(pipeline, 3);
    EXPECT_TRUE(pipeline.cancel_request(Id{2}));
    pipeline.sending(Id{3});
    pipeline.sent(Id{3});
    respond(pipeline);
    EXPECT_EQ(pipeline.response_head({}).to, Id{3});
}

TEST(Pipeline, IsFullAtItsDepth) {
    Pipeline pipeline = proven();
    for (std::uint64_t i = 0; i < 4; ++i) {
        send(pipeline, i);
    }
    EXPECT_EQ(pipeline.refusal(), Refusal::kFull);
    respond(pipeline);
    EXPECT_EQ(pipeline.refusal(), Refusal::kNone);
}

TEST(Pipeline, OnlyTheResponsesToTwoRequestsOfOneWriteProveAConnection) {
    Pipeline pipeline(kDepth, kTrusted);
    for (std::uint64_t lone = 1; lone <= 20; ++lone) {
        send(pipeline, lone);
        EXPECT_EQ(pipeline.sendable(/*pair_bytes=*/100), 0u);
        respond(pipeline);
        EXPECT_EQ(pipeline.sendable(/*pair_bytes=*/100), 2u);
    }
    send(pipeline, 21);
    send(pipeline, 22);
    respond(pipeline);
    EXPECT_EQ(pipeline.sendable(/*pair_bytes=*/100), 0u);
    respond(pipeline);
    send(pipeline, 23);
    EXPECT_EQ(pipeline.sendable(/*pair_bytes=*/100), kDepth);
}

TEST(Pipeline, ABreakOrARefusalOfTheSecondRequestFailsTheProof) {
    Pipeline broken = in_proof();
    EXPECT_THAT(broken.broke().resend, ElementsAre(Id{102}));
    EXPECT_EQ(broken.ended(), PipelineEnd::kProofFailed);

    for (const int status : {400, 408}) {
        Pipeline refused = in_proof();
        EXPECT_THAT(refused.response_head({.status = status}).unfinished.resend, ElementsAre(Id{102}));
        EXPECT_EQ(refused.ended(), PipelineEnd::kProofFailed);
    }
    EXPECT_EQ(in_proof().response_head({.status = 404}).to, Id{102});
}

TEST(Pipeline, OutsideTheProofA400IsAResponse) {
    for (Pipeline pipeline : {Pipeline(kDepth, kTrusted), proven()}) {
        send(pipeline, 1);
        EXPECT_EQ(pipeline.response_head({.status = 400}).to, Id{1});
    }
}

TEST(Pipeline, AStalledSecondRequestIsHandedBackUnlessItsResponseHasBegun) {
    Pipeline silent = in_proof();
    push(silent, 1);
    EXPECT_THAT(silent.release_behind().resend, ElementsAre(Id{102}, Id{1}));
    EXPECT_THAT(silent.broke().resend, IsEmpty());

    Pipeline begun = in_proof();
    begun.response_head({});
    EXPECT_THAT(begun.release_behind().resend, IsEmpty());
    EXPECT_EQ(begun.response_end().to, Id{102});
}

TEST(Pipeline, AResponseWithTheTagOfALaterRequestIsWithheld) {
    Pipeline pipeline = proven();
    for (std::uint64_t id = 1; id <= 3; ++id)
        send(pipeline, id);
    pipeline.cancel_request(Id{3});
    const Pipeline::Delivery delivery = pipeline.response_head({.tag = RequestTag{3}});
    EXPECT_EQ(delivery.to, std::nullopt);
    EXPECT_THAT(delivery.unfinished.resend, ElementsAre(Id{1}, Id{2}));
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kReordered);
}

TEST(Pipeline, AStalledRequestDoesNotGetTheResponseToOneThatWasHandedBack) {
    Pipeline pipeline = proven();
    send(pipeline, 1);
    send(pipeline, 2);
    pipeline.release_behind();
    EXPECT_THAT(pipeline.response_head({.tag = RequestTag{2}}).unfinished.resend, ElementsAre(Id{1}));
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kReordered);
}

TEST(Pipeline, OldUnsentAndUnknownTagsAreIgnored) {
    for (const std::size_t tag : {102U, 3U, 77U}) {
        Pipeline pipeline = proven();
        send(pipeline, 1);
        send(pipeline, 2);
        push(pipeline, 3);
        EXPECT_EQ(pipeline.response_head({.tag = RequestTag{tag}}).to, Id{1});
    }
}

void echo(Pipeline& pipeline, std::uint64_t id) {
    EXPECT_EQ(pipeline.response_head({.tag = RequestTag{id}}).to, Id{id});
    pipeline.response_end();
}

// Returns a proven pipeline that requires the echo, and has sent the requests 1 and 2.
Pipeline verified() {
    Pipeline pipeline(kDepth, ResponseOrder::kVerified);
    EXPECT_EQ(pipeline.sendable(/*pair_bytes=*/100), 1u);
    send(pipeline, 100);
    echo(pipeline, 100);
    EXPECT_EQ(pipeline.sendable(/*pair_bytes=*/100), 2u);
    send(pipeline, 101);
    send(pipeline, 102);
    echo(pipeline, 101);
    echo(pipeline, 102);
    send(pipeline, 1);
    send(pipeline, 2);
    return pipeline;
}

TEST(Pipeline, AResponseWithoutTheEchoIsWithheldIfItCouldBeAnotherRequests) {
    for (const RequestTag tag : {RequestTag::kNone, RequestTag{102}, RequestTag{77}}) {
        Pipeline shared = verified();
        EXPECT_THAT(shared.response_head({.keep_alive = false, .tag = tag}).unfinished.resend,
                    ElementsAre(Id{1}, Id{2}));
        EXPECT_EQ(shared.ended(), PipelineEnd::kNoEcho);

        Pipeline abandoned = verified();
        abandoned.cancel_request(Id{2});
        EXPECT_THAT(abandoned.response_head({.tag = tag}).unfinished.resend, ElementsAre(Id{1}));

        Pipeline stalled = verified();
        stalled.release_behind();
        EXPECT_THAT(stalled.response_head({.tag = tag}).unfinished.resend, ElementsAre(Id{1}));
    }
}

TEST(Pipeline, AResponseWithoutTheEchoToTheOnlySentRequestIsDeliveredAndIsTheLast) {
    Pipeline pipeline = verified();
    echo(pipeline, 1);
    push(pipeline, 3);
    const Pipeline::Delivery head = pipeline.response_head({});
    EXPECT_EQ(head.to, Id{2});
    EXPECT_THAT(head.unfinished.resend, ElementsAre(Id{3}));
    EXPECT_EQ(pipeline.response_end().to, Id{2});
    EXPECT_EQ(PipelineSupport().ended(pipeline, t0), PipelineSupport::Unfit::kNoEcho);
}

TEST(Pipeline, ASlowClientKeepsTheConnectionAndThoseBehindAreHandedBack) {
    Pipeline pipeline = proven();
    send(pipeline, 1);
    send(pipeline, 2);
    pipeline.response_head({});
    push(pipeline, 3);
    const Unfinished unfinished = pipeline.release_behind();
    EXPECT_THAT(unfinished.resend, ElementsAre(Id{2}, Id{3}));
    EXPECT_FALSE(unfinished.failed);
    EXPECT_EQ(pipeline.refusal(), Refusal::kEnded);
    EXPECT_THAT(pipeline.release_behind().resend, IsEmpty());
    EXPECT_EQ(pipeline.response_end().to, Id{1});
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kCanceled);
}

TEST(Pipeline, DisconnectReturnsUnansweredRequestsAndFailsStartedOnes) {
    Pipeline pipeline = proven();
    send(pipeline, 1);
    send(pipeline, 2);
    send(pipeline, 3);
    push(pipeline, 4);  // not sent at all yet
    respond(pipeline);
    pipeline.response_head({});
    const Unfinished unfinished = pipeline.broke();
    EXPECT_EQ(unfinished.failed, Id{2});
    EXPECT_THAT(unfinished.resend, ElementsAre(Id{3}, Id{4}));
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kBroke);
    EXPECT_EQ(pipeline.refusal(), Refusal::kEnded);
    EXPECT_EQ(pipeline.unfinished(), 3u);
    EXPECT_THAT(pipeline.broke().resend, IsEmpty()) << "an end is told once";
}

TEST(Pipeline, AnIdleConnectionMayCloseWithoutNotice) {
    Pipeline pipeline = proven();
    send(pipeline, 1);
    respond(pipeline);
    const Unfinished unfinished = pipeline.broke();
    EXPECT_THAT(unfinished.resend, IsEmpty());
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kIdle);
}

TEST(Pipeline, AnUnsolicitedResponseEndsThePipelineAndIsDiscarded) {
    Pipeline idle = proven();
    EXPECT_EQ(idle.response_head({}).to, std::nullopt);
    EXPECT_EQ(idle.ended(), PipelineEnd::kUnsolicited);

    Pipeline early = proven();
    push(early, 1);
    const Pipeline::Delivery delivery = early.response_head({});
    EXPECT_EQ(delivery.to, std::nullopt) << "no byte of the request had left";
    EXPECT_THAT(delivery.unfinished.resend, ElementsAre(Id{1}));
    EXPECT_EQ(early.ended(), PipelineEnd::kUnsolicited);

    Pipeline more = proven();
    send(more, 1);
    respond(more);
    more.extra_bytes();
    EXPECT_EQ(more.ended(), PipelineEnd::kUnsolicited);
    EXPECT_EQ(more.response_head({}).to, std::nullopt);
    EXPECT_EQ(more.response_end().to, std::nullopt);
}

TEST(Pipeline, AResponseBeforeTheRequestHasLeftWholeIsDeliveredAndIsTheLast) {
    Pipeline pipeline = proven();
    push(pipeline, 1);
    push(pipeline, 2);
    pipeline.sending(Id{1});
    const Pipeline::Delivery head = pipeline.response_head({});
    EXPECT_EQ(head.to, Id{1});
    EXPECT_THAT(head.unfinished.resend, ElementsAre(Id{2}));
    pipeline.sent(Id{1});  // too late to matter
    EXPECT_EQ(pipeline.refusal(), Refusal::kEnded);
    EXPECT_EQ(pipeline.response_end().to, Id{1});
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kEarlyResponse);
}

// RFC 9112 section 9.6
TEST(Pipeline, AResponseThatClosesHandsBackThoseBehindAtItsHead) {
    Pipeline pipeline = proven();
    send(pipeline, 1);
    send(pipeline, 2);
    const Pipeline::Delivery head = pipeline.response_head({.version_minor = 1, .keep_alive = false});
    EXPECT_EQ(head.to, Id{1});
    EXPECT_THAT(head.unfinished.resend, ElementsAre(Id{2})) << "the upstream does not process it";
    EXPECT_EQ(pipeline.refusal(), Refusal::kEnded);
    EXPECT_FALSE(pipeline.ended()) << "its body is still to come";
    EXPECT_EQ(pipeline.response_end().to, Id{1});
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kClosed);
}

TEST(Pipeline, AResponseThatClosesAndIsCutFails) {
    Pipeline pipeline = proven();
    send(pipeline, 1);
    send(pipeline, 2);
    pipeline.response_head({.version_minor = 0, .keep_alive = false});
    const Unfinished unfinished = pipeline.broke();
    EXPECT_EQ(unfinished.failed, Id{1});
    EXPECT_THAT(unfinished.resend, IsEmpty()) << "2 was handed back before";
}

TEST(Pipeline, AResponseInHttp10IsTheLast) {
    Pipeline pipeline = proven();
    send(pipeline, 1);
    pipeline.response_head({.version_minor = 0, .keep_alive = true});
    pipeline.response_end();
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kHttp10);
}

TEST(Pipeline, TheResponseToACanceledRequestIsDropped) {
    Pipeline pipeline = proven();
    send(pipeline, 1);
    send(pipeline, 2);
    push(pipeline, 3);
    EXPECT_TRUE(pipeline.cancel_request(Id{3})) << "it was not written";
    EXPECT_FALSE(pipeline.cancel_request(Id{1}));
    EXPECT_EQ(pipeline.in_flight(), 2u);
    EXPECT_EQ(pipeline.response_head({}).to, std::nullopt);
    EXPECT_FALSE(pipeline.ended());
    EXPECT_EQ(pipeline.response_end().to, std::nullopt);
    EXPECT_EQ(pipeline.response_head({}).to, Id{2});
    pipeline.cancel_request(Id{2});
    const Unfinished unfinished = pipeline.broke();
    EXPECT_FALSE(unfinished.failed);
    EXPECT_THAT(unfinished.resend, IsEmpty());
}

TEST(Pipeline, AStalledRequestKeepsTheConnectionBeforeItsResponseBegins) {
    Pipeline pipeline = proven();
    send(pipeline, 1);
    send(pipeline, 2);
    EXPECT_THAT(pipeline.release_behind().resend, ElementsAre(Id{2}));
    EXPECT_EQ(pipeline.refusal(), Refusal::kEnded);
    EXPECT_EQ(pipeline.response_head({}).to, Id{1});
    EXPECT_EQ(pipeline.response_end().to, Id{1});
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kCanceled);
}

TEST(Pipeline, AResetAfterAnyResponseLetsEachRequestExitOnceAndInOrder) {
    constexpr std::uint64_t kCount = 24;
    for (std::uint64_t responses = 0; responses < kCount; ++responses) {
        for (const bool cut : {false, true}) {
            Pipeline pipeline = proven(kCount);
            std::vector<Id> sent, exited;
            for (std::uint64_t id = 1; id <= kCount; ++id) {
                send(pipeline, id);
                sent.push_back(Id{id});
            }
            while (exited.size() < responses) {
                pipeline.response_head({});
                exited.push_back(pipeline.response_end().to.value());
            }
            if (cut) pipeline.response_head({});

            const Unfinished unfinished = pipeline.broke();
            ASSERT_EQ(unfinished.failed.has_value(), cut);
            if (cut) exited.push_back(*unfinished.failed);
            exited.insert(exited.end(), unfinished.resend.begin(), unfinished.resend.end());
            EXPECT_EQ(exited, sent);
        }
    }
}

// --- PipelineSupport --------------------------------------------------------------------------------------

using Unfit = PipelineSupport::Unfit;

// Returns a pipeline with two requests in flight that broke after `responses` responses.
Pipeline broken_after(int responses, int in_flight = 2) {
    Pipeline pipeline(64, kTrusted);
    for (int i = 0; i < responses + in_flight; ++i) {
        send(pipeline, static_cast<std::uint64_t>(i));
    }
    for (int i = 0; i < responses; ++i) {
        respond(pipeline);
    }
    pipeline.broke();
    return pipeline;
}
Pipeline closed_at_once() {
    Pipeline pipeline(kDepth, kTrusted);
    send(pipeline, 1);
    pipeline.response_head({.version_minor = 1, .keep_alive = false});
    pipeline.response_end();
    return pipeline;
}

TEST(PipelineSupport, OneFailedProofFallsBackEvenAfterGoodConnections) {
    PipelineSupport support;
    support.mark_fit();
    EXPECT_EQ(support.ended(broken_after(1, 1), t0), Unfit::kDiscards);
    EXPECT_FALSE(support.can_pipeline(t0 + 5min - 1ns));
    EXPECT_TRUE(support.can_pipeline(t0 + 5min));
}

TEST(PipelineSupport, AStalledProofFallsBackUntilItsLateResponse) {
    for (const int status : {200, 408}) {
        PipelineSupport support;
        EXPECT_EQ(support.stalled(proven(), t0), std::nullopt);
        Pipeline pipeline = in_proof();
        pipeline.release_behind();
        EXPECT_EQ(support.stalled(pipeline, t0), Unfit::kDiscards);
        EXPECT_FALSE(support.can_pipeline(t0 + 1s));

        EXPECT_EQ(pipeline.response_head({.status = status}).to, std::nullopt);
        EXPECT_EQ(support.ended(pipeline, t0 + 1s), std::nullopt);
        EXPECT_EQ(support.can_pipeline(t0 + 1s), status == 200);
    }
}

TEST(PipelineSupport, Http10FallsBackAtOnceAndIsTriedAgainLater) {
    PipelineSupport support;
    Pipeline pipeline(kDepth, kTrusted);
    send(pipeline, 1);
    pipeline.response_head({.version_minor = 0, .keep_alive = false});
    pipeline.response_end();
    EXPECT_EQ(support.ended(pipeline, t0), Unfit::kHttp10);
    EXPECT_FALSE(support.can_pipeline(t0 + 5min - 1ns));
    EXPECT_TRUE(support.can_pipeline(t0 + 5min));
    EXPECT_EQ(support.ended(pipeline, t0 + 5min), Unfit::kHttp10);
    EXPECT_FALSE(support.can_pipeline(t0 + 15min - 1ns)) << "the pause doubles";
    support.mark_fit();
    EXPECT_TRUE(support.can_pipeline(t0 + 6min));
    EXPECT_EQ(support.unfit(), std::nullopt);
}

TEST(PipelineSupport, ThreeBreaksInARowWhilePipelinedFallBack) {
    PipelineSupport support;
    EXPECT_EQ(support.ended(broken_after(0), t0), std::nullopt);
    EXPECT_EQ(support.ended(broken_after(0), t0 + 50ms), std::nullopt) << "the same restart";
    EXPECT_EQ(support.ended(broken_after(3), t0 + 1s), std::nullopt);
    EXPECT_EQ(support.ended(broken_after(20), t0 + 2s), std::nullopt) << "it completed enough responses";
    EXPECT_EQ(support.ended(broken_after(0, 1), t0 + 3s), std::nullopt) << "it was not pipelined to";
    EXPECT_EQ(support.ended(broken_after(2), t0 + 4s), Unfit::kBreaks);
    EXPECT_EQ(support.ended(broken_after(2), t0 + 5s), std::nullopt) << "said once";
}

TEST(PipelineSupport, AnUpstreamThatClosesAfterEachResponseFallsBack) {
    PipelineSupport support;
    EXPECT_EQ(support.ended(closed_at_once(), t0), std::nullopt);
    support.mark_fit();
    EXPECT_EQ(support.ended(closed_at_once(), t0 + 1s), std::nullopt);
    EXPECT_EQ(support.ended(closed_at_once(), t0 + 2s), std::nullopt);
    EXPECT_EQ(support.ended(closed_at_once(), t0 + 3s), Unfit::kCloses) << "three since it had proved fit";
}

TEST(PipelineSupport, Idle408IsToleratedButAnExtraResponseIsNot) {
    PipelineSupport support;
    Pipeline idle = proven();
    idle.response_head({});
    EXPECT_EQ(support.ended(idle, t0), std::nullopt);
    Pipeline confused = proven();
    send(confused, 1);
    confused.extra_bytes();
    EXPECT_EQ(support.ended(confused, t0), Unfit::kUnsolicited);
}

}  // namespace
}  // namespace outrider::proxy::pipeline_test
