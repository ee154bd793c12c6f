#include "proxy/upstream/pipeline.h"

#include <map>
#include <set>
#include <utility>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "base/random.h"

namespace outrider::proxy::pipeline_test {
namespace {
using namespace std::chrono_literals;
using testing::ElementsAre;
using testing::IsEmpty;
using Refusal = Pipeline::Refusal;

const Instant t0{1000s};
constexpr std::size_t kDepth = 4;

void send(Pipeline& pipeline, std::uint64_t id, bool repeated = false) {
    pipeline.push(PipelineRequestId{id}, repeated);
    pipeline.sending(PipelineRequestId{id});
    pipeline.sent(PipelineRequestId{id});
}
Resend again(std::uint64_t id, bool repeated = true) {
    return {.id = PipelineRequestId{id}, .repeated = repeated};
}
void respond(Pipeline& pipeline) {
    pipeline.response_head({});
    pipeline.response_end();
}

TEST(Pipeline, ResponsesBelongToRequestsInTheirOrder) {
    Pipeline pipeline(kDepth, Pipeline::Start::kTogether);
    send(pipeline, 1);
    send(pipeline, 2);
    EXPECT_EQ(pipeline.front(), PipelineRequestId{1});
    EXPECT_EQ(pipeline.response_head({}).to, PipelineRequestId{1});
    EXPECT_EQ(pipeline.response_end().to, PipelineRequestId{1});
    EXPECT_EQ(pipeline.response_head({}).to, PipelineRequestId{2});
    EXPECT_EQ(pipeline.response_end().to, PipelineRequestId{2});
    EXPECT_EQ(pipeline.in_flight(), 0u);
    EXPECT_EQ(pipeline.completed(), 2u);
    EXPECT_EQ(pipeline.completed_pipelined(), 1u);
    EXPECT_FALSE(pipeline.ended());
}

TEST(Pipeline, IsFullAtItsDepth) {
    Pipeline pipeline(kDepth, Pipeline::Start::kTogether);
    for (std::uint64_t i = 0; i < 4; ++i) {
        send(pipeline, i);
    }
    EXPECT_EQ(pipeline.refusal(), Refusal::kFull);
    respond(pipeline);
    EXPECT_EQ(pipeline.refusal(), Refusal::kNone);
}

// RFC 9112 section 9.3.2
TEST(Pipeline, AfterABreakTheFirstRequestGoesAloneUntilItsResponseIsComplete) {
    Pipeline pipeline(kDepth, Pipeline::Start::kAlone);
    send(pipeline, 1);
    EXPECT_TRUE(pipeline.alone());
    pipeline.response_head({});
    EXPECT_TRUE(pipeline.alone());
    pipeline.response_end();
    EXPECT_FALSE(pipeline.alone());
}

TEST(Pipeline, ASlowClientKeepsTheConnectionAndThoseBehindAreHandedBack) {
    Pipeline pipeline(kDepth, Pipeline::Start::kTogether);
    send(pipeline, 1);
    send(pipeline, 2);
    pipeline.response_head({});
    pipeline.push(PipelineRequestId{3}, false);
    const Unfinished unfinished = pipeline.release_behind();
    EXPECT_THAT(unfinished.resend, ElementsAre(again(2), again(3, false)));
    EXPECT_THAT(unfinished.failed, IsEmpty());
    EXPECT_EQ(pipeline.refusal(), Refusal::kEnded);
    EXPECT_THAT(pipeline.release_behind().resend, IsEmpty());
    EXPECT_EQ(pipeline.response_end().to, PipelineRequestId{1});
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kCanceled);
}

TEST(Pipeline, ABreakHandsBackTheUnfinishedAndFailsWhatHadBegun) {
    Pipeline pipeline(kDepth, Pipeline::Start::kTogether);
    send(pipeline, 1);
    send(pipeline, 2);
    send(pipeline, 3);
    pipeline.push(PipelineRequestId{4}, false);  // of which no byte has left
    respond(pipeline);
    pipeline.response_head({});
    const Unfinished unfinished = pipeline.broke();
    EXPECT_THAT(unfinished.failed, ElementsAre(PipelineRequestId{2}));
    EXPECT_THAT(unfinished.resend, ElementsAre(again(3), again(4, false)));
    EXPECT_TRUE(unfinished.start_alone);
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kBroke);
    EXPECT_EQ(pipeline.refusal(), Refusal::kEnded);
    EXPECT_EQ(pipeline.unfinished(), 3u);
    EXPECT_THAT(pipeline.broke().resend, IsEmpty()) << "an end is told once";
}

// RFC 9112 section 9.3.1: a failed automatic retry is not retried.
TEST(Pipeline, ARequestIsResentAtMostOnce) {
    Pipeline pipeline(kDepth, Pipeline::Start::kTogether);
    send(pipeline, 1, true);
    pipeline.push(PipelineRequestId{2}, true);
    send(pipeline, 3);
    const Unfinished unfinished = pipeline.broke();
    EXPECT_THAT(unfinished.failed, ElementsAre(PipelineRequestId{1}));
    EXPECT_THAT(unfinished.resend, ElementsAre(again(2, true), again(3))) << "2 never left this time";
}

TEST(Pipeline, AnIdleConnectionMayCloseWithoutNotice) {
    Pipeline pipeline(kDepth, Pipeline::Start::kTogether);
    send(pipeline, 1);
    respond(pipeline);
    const Unfinished unfinished = pipeline.broke();
    EXPECT_THAT(unfinished.resend, IsEmpty());
    EXPECT_FALSE(unfinished.start_alone);
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kIdle);
}

TEST(Pipeline, AnUnsolicitedResponseEndsThePipelineAndIsDiscarded) {
    Pipeline idle(kDepth, Pipeline::Start::kTogether);
    EXPECT_EQ(idle.response_head({}).to, std::nullopt);
    EXPECT_EQ(idle.ended(), PipelineEnd::kUnsolicited);

    Pipeline early(kDepth, Pipeline::Start::kTogether);
    early.push(PipelineRequestId{1}, false);
    const Pipeline::Delivery delivery = early.response_head({});
    EXPECT_EQ(delivery.to, std::nullopt) << "no byte of the request had left";
    EXPECT_THAT(delivery.unfinished.resend, ElementsAre(again(1, false)));
    EXPECT_EQ(early.ended(), PipelineEnd::kUnsolicited);

    Pipeline more(kDepth, Pipeline::Start::kTogether);
    send(more, 1);
    respond(more);
    more.extra_bytes();
    EXPECT_EQ(more.ended(), PipelineEnd::kUnsolicited);
    EXPECT_EQ(more.response_head({}).to, std::nullopt);
    EXPECT_EQ(more.response_end().to, std::nullopt);
}

TEST(Pipeline, AResponseBeforeTheRequestHasLeftWholeIsDeliveredAndIsTheLast) {
    Pipeline pipeline(kDepth, Pipeline::Start::kTogether);
    pipeline.push(PipelineRequestId{1}, false);
    pipeline.push(PipelineRequestId{2}, false);
    pipeline.sending(PipelineRequestId{1});
    const Pipeline::Delivery head = pipeline.response_head({});
    EXPECT_EQ(head.to, PipelineRequestId{1});
    EXPECT_THAT(head.unfinished.resend, ElementsAre(again(2, false)));
    pipeline.sent(PipelineRequestId{1});  // too late to matter
    EXPECT_EQ(pipeline.refusal(), Refusal::kEnded);
    EXPECT_EQ(pipeline.response_end().to, PipelineRequestId{1});
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kEarlyResponse);
}

// RFC 9112 section 9.6
TEST(Pipeline, AResponseThatClosesHandsBackThoseBehindAtItsHead) {
    Pipeline pipeline(kDepth, Pipeline::Start::kTogether);
    send(pipeline, 1);
    send(pipeline, 2, true);
    const Pipeline::Delivery head = pipeline.response_head({.version_minor = 1, .keep_alive = false});
    EXPECT_EQ(head.to, PipelineRequestId{1});
    EXPECT_THAT(head.unfinished.resend, ElementsAre(again(2, true))) << "the upstream does not process it";
    EXPECT_FALSE(head.unfinished.start_alone);
    EXPECT_EQ(pipeline.refusal(), Refusal::kEnded);
    EXPECT_FALSE(pipeline.ended()) << "its body is still to come";
    EXPECT_EQ(pipeline.response_end().to, PipelineRequestId{1});
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kClosed);
}

TEST(Pipeline, AResponseThatClosesAndIsCutFails) {
    Pipeline pipeline(kDepth, Pipeline::Start::kTogether);
    send(pipeline, 1);
    send(pipeline, 2);
    pipeline.response_head({.version_minor = 0, .keep_alive = false});
    const Unfinished unfinished = pipeline.broke();
    EXPECT_THAT(unfinished.failed, ElementsAre(PipelineRequestId{1}));
    EXPECT_THAT(unfinished.resend, IsEmpty()) << "2 was handed back before";
}

TEST(Pipeline, AResponseInHttp10IsTheLast) {
    Pipeline pipeline(kDepth, Pipeline::Start::kTogether);
    send(pipeline, 1);
    pipeline.response_head({.version_minor = 0, .keep_alive = true});
    pipeline.response_end();
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kHttp10);
}

TEST(Pipeline, TheResponseToACancelledRequestIsDropped) {
    Pipeline pipeline(kDepth, Pipeline::Start::kTogether);
    send(pipeline, 1);
    send(pipeline, 2);
    pipeline.push(PipelineRequestId{3}, false);
    EXPECT_TRUE(pipeline.cancel_request(PipelineRequestId{3})) << "it was not written";
    EXPECT_FALSE(pipeline.cancel_request(PipelineRequestId{1}));
    EXPECT_EQ(pipeline.in_flight(), 2u);
    EXPECT_EQ(pipeline.response_head({}).to, std::nullopt);
    EXPECT_FALSE(pipeline.ended());
    EXPECT_EQ(pipeline.response_end().to, std::nullopt);
    EXPECT_EQ(pipeline.response_head({}).to, PipelineRequestId{2});
    pipeline.cancel_request(PipelineRequestId{2});
    const Unfinished unfinished = pipeline.broke();
    EXPECT_THAT(unfinished.failed, IsEmpty());
    EXPECT_THAT(unfinished.resend, IsEmpty());
}

TEST(Pipeline, AStalledRequestKeepsTheConnectionBeforeItsResponseBegins) {
    Pipeline pipeline(kDepth, Pipeline::Start::kTogether);
    send(pipeline, 1);
    send(pipeline, 2);
    EXPECT_THAT(pipeline.release_behind().resend, ElementsAre(again(2)));
    EXPECT_EQ(pipeline.refusal(), Refusal::kEnded);
    EXPECT_EQ(pipeline.response_head({}).to, PipelineRequestId{1});
    EXPECT_EQ(pipeline.response_end().to, PipelineRequestId{1});
    EXPECT_EQ(pipeline.ended(), PipelineEnd::kCanceled);
}

// For every k, an upstream responds to `k` requests of a connection and then resets it. No response reaches
// the wrong exchange, each response is delivered once, and the other requests are resent once.
struct Cluster {
    explicit Cluster(std::uint64_t seed) : random(seed) {}
    Random random;
    std::map<std::uint64_t, int> delivered;
    std::map<std::uint64_t, int> executed;
    std::set<std::uint64_t> failed;
    std::vector<Resend> waiting;
    std::set<std::uint64_t> repeated;

    // Sends the waiting requests over one connection that is reset after k responses, or during the next if
    // `cut`.
    void connection(Pipeline::Start start, std::size_t k, bool cut) {
        Pipeline pipeline(64, start);
        std::deque<std::uint64_t> wire;
        std::size_t completed = 0;
        while (!pipeline.ended()) {
            while (!waiting.empty() && pipeline.refusal() == Refusal::kNone &&
                   (!pipeline.alone() || wire.empty())) {
                const Resend next = waiting.front();
                waiting.erase(waiting.begin());
                pipeline.push(next.id, next.repeated);
                pipeline.sending(next.id);
                if (random.below(8) != 0 || start == Pipeline::Start::kAlone) pipeline.sent(next.id);
                wire.push_back(static_cast<std::uint64_t>(next.id));
            }
            if (wire.empty()) {
                take(pipeline.broke());
                return;
            }
            for (const std::uint64_t id : wire) {
                pipeline.sent(PipelineRequestId{id});
            }
            if (completed == k) {
                if (random.below(2) == 0) ++executed[wire.front()];
                if (cut) {
                    ASSERT_EQ(pipeline.response_head({}).to, PipelineRequestId{wire.front()});
                }
                take(pipeline.broke());
                return;
            }
            ++executed[wire.front()];
            ASSERT_EQ(pipeline.response_head({}).to, PipelineRequestId{wire.front()});
            ASSERT_EQ(pipeline.response_end().to, PipelineRequestId{wire.front()});
            ++delivered[wire.front()];
            wire.pop_front();
            ++completed;
        }
    }
    void take(const Unfinished& unfinished) {
        for (const PipelineRequestId id : unfinished.failed) {
            EXPECT_TRUE(failed.insert(static_cast<std::uint64_t>(id)).second);
        }
        for (const Resend& entry : unfinished.resend) {
            if (entry.repeated) {
                EXPECT_TRUE(repeated.insert(static_cast<std::uint64_t>(entry.id)).second) << "once only";
            }
        }
        waiting.insert(waiting.begin(), unfinished.resend.begin(), unfinished.resend.end());
    }
};

TEST(Pipeline, ResetAfterKOfNNeitherMixesNorRepeatsTwice) {
    for (std::size_t n = 1; n <= 24; ++n) {
        for (std::size_t k = 0; k <= n; ++k) {
            for (const bool cut : {false, true}) {
                SCOPED_TRACE(testing::Message() << k << " of " << n << (cut ? ", cut" : ""));
                Cluster cluster(n * 100 + k);
                for (std::uint64_t id = 0; id < n; ++id) {
                    cluster.waiting.push_back({.id = PipelineRequestId{id}, .repeated = false});
                }
                cluster.connection(Pipeline::Start::kTogether, k, cut && k < n);
                EXPECT_EQ(cluster.delivered.size(), k);
                cluster.connection(Pipeline::Start::kAlone, n, false);
                EXPECT_THAT(cluster.waiting, IsEmpty());
                EXPECT_EQ(cluster.delivered.size() + cluster.failed.size(), n);
                EXPECT_EQ(cluster.failed.size(), cut && k < n ? 1u : 0u);
                for (const auto& [id, times] : cluster.delivered) {
                    EXPECT_EQ(times, 1) << id;
                    EXPECT_LE(cluster.executed[id], 2) << id;
                }
            }
        }
    }
}

TEST(Pipeline, WithResetsAgainAndAgainEachIsDeliveredOnceOrFails) {
    for (std::uint64_t seed = 1; seed <= 200; ++seed) {
        SCOPED_TRACE(seed);
        Cluster cluster(seed);
        for (std::uint64_t id = 0; id < 40; ++id) {
            cluster.waiting.push_back({.id = PipelineRequestId{id}, .repeated = false});
        }
        for (int connections = 0; !cluster.waiting.empty(); ++connections) {
            ASSERT_LT(connections, 100) << "each connection completes, fails or retries something";
            cluster.connection(connections == 0 ? Pipeline::Start::kTogether : Pipeline::Start::kAlone,
                               cluster.random.below(6), cluster.random.below(2) == 0);
        }
        EXPECT_EQ(cluster.delivered.size() + cluster.failed.size(), 40u);
        for (const std::uint64_t id : cluster.failed) {
            EXPECT_EQ(cluster.delivered.count(id), 0u) << id;
        }
        for (const auto& [id, times] : cluster.executed) {
            EXPECT_LE(times, 2) << id;
        }
    }
}

// --- PipelineSupport --------------------------------------------------------------------------------------

using Unfit = PipelineSupport::Unfit;

// Returns a pipeline with two requests in flight that broke after `responses` responses.
Pipeline broken_after(int responses, int in_flight = 2) {
    Pipeline pipeline(64, Pipeline::Start::kTogether);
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
    Pipeline pipeline(kDepth, Pipeline::Start::kAlone);
    send(pipeline, 1);
    pipeline.response_head({.version_minor = 1, .keep_alive = false});
    pipeline.response_end();
    return pipeline;
}

TEST(PipelineSupport, AnUnknownUpstreamIsTriedAlone) {
    PipelineSupport support;
    EXPECT_TRUE(support.can_pipeline(t0));
    EXPECT_EQ(support.start(false), Pipeline::Start::kAlone);
    support.proved();
    EXPECT_EQ(support.start(false), Pipeline::Start::kTogether);
    EXPECT_EQ(support.start(true), Pipeline::Start::kAlone);
}

TEST(PipelineSupport, Http10FallsBackAtOnceAndIsTriedAgainLater) {
    PipelineSupport support;
    Pipeline pipeline(kDepth, Pipeline::Start::kAlone);
    send(pipeline, 1);
    pipeline.response_head({.version_minor = 0, .keep_alive = false});
    pipeline.response_end();
    EXPECT_EQ(support.ended(pipeline, t0), Unfit::kHttp10);
    EXPECT_FALSE(support.can_pipeline(t0 + 5min - 1ns));
    EXPECT_TRUE(support.can_pipeline(t0 + 5min));
    EXPECT_EQ(support.start(false), Pipeline::Start::kAlone);
    EXPECT_EQ(support.ended(pipeline, t0 + 5min), Unfit::kHttp10);
    EXPECT_FALSE(support.can_pipeline(t0 + 15min - 1ns)) << "the pause doubles";
    support.proved();
    EXPECT_TRUE(support.can_pipeline(t0 + 6min));
    EXPECT_EQ(support.unfit(), std::nullopt);
}

TEST(PipelineSupport, ThreeBreaksInARowWhilePipelinedFallBack) {
    PipelineSupport support;
    EXPECT_EQ(support.ended(broken_after(0), t0), std::nullopt);
    EXPECT_EQ(support.ended(broken_after(0), t0 + 50ms), std::nullopt) << "the same restart";
    EXPECT_EQ(support.ended(broken_after(1), t0 + 1s), std::nullopt);
    EXPECT_EQ(support.ended(broken_after(20), t0 + 2s), std::nullopt) << "it completed enough responses";
    EXPECT_EQ(support.ended(broken_after(0, 1), t0 + 3s), std::nullopt) << "it was not pipelined to";
    EXPECT_EQ(support.ended(broken_after(2), t0 + 4s), Unfit::kBreaks);
    EXPECT_EQ(support.ended(broken_after(2), t0 + 5s), std::nullopt) << "said once";
}

TEST(PipelineSupport, AnUpstreamThatClosesAfterEachResponseFallsBack) {
    PipelineSupport support;
    EXPECT_EQ(support.ended(closed_at_once(), t0), std::nullopt);
    support.proved();
    EXPECT_EQ(support.ended(closed_at_once(), t0 + 1s), std::nullopt);
    EXPECT_EQ(support.ended(closed_at_once(), t0 + 2s), std::nullopt);
    EXPECT_EQ(support.ended(closed_at_once(), t0 + 3s), Unfit::kCloses) << "three since it had proved fit";
}

TEST(PipelineSupport, A408ToAnIdleConnectionIsNoConfusionAnExtraResponseIs) {
    PipelineSupport support;
    Pipeline idle(kDepth, Pipeline::Start::kTogether);
    idle.response_head({});
    EXPECT_EQ(support.ended(idle, t0), std::nullopt);
    Pipeline confused(kDepth, Pipeline::Start::kTogether);
    send(confused, 1);
    confused.extra_bytes();
    EXPECT_EQ(support.ended(confused, t0), Unfit::kUnsolicited);
}

}  // namespace
}  // namespace outrider::proxy::pipeline_test
