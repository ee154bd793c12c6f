#include "proxy/upstream/pipeline_speed.h"

#include <gtest/gtest.h>

#include "tests/proxy/upstream/pipeline_speed_model.h"

namespace outrider::proxy {
namespace {

using namespace std::chrono_literals;

TEST(PipelineSpeed, WaitingHandlersAreAsFastAsPooledAfterTwoSeconds) {
    const SpeedScenario scenarios[] = {{.wait = 20ms},
                                       {.clients = 3, .wait = 20ms},
                                       {.clients = 128, .wait = 20ms},
                                       {.clients = 500, .think = 1s, .wait = 20ms},
                                       {.wait = 20ms, .round_trip = 20ms},
                                       {.wait = 20ms, .freeze = 100ms}};
    for (std::size_t i = 0; i < std::size(scenarios); ++i) {
        SpeedScenario pooled = scenarios[i];
        pooled.only_pooled = true;
        SpeedModel model(scenarios[i], i);
        model.run(2s);
        EXPECT_LE(model.run(1s).median_ms, 1.1 * SpeedModel(pooled, i).run(1s).median_ms) << "scene " << i;
        EXPECT_EQ(model.verdicts.size(), 1U) << "scene " << i;
    }
}

TEST(PipelineSpeed, FastDistantConcurrentAndBusyServersStayPipelined) {
    const SpeedScenario scenarios[] = {{.freeze = 50ms},
                                       {.round_trip = 20ms},
                                       {.clients = 3, .round_trip = 20ms},
                                       {.clients = 200, .think = 100ms, .round_trip = 20ms, .freeze = 50ms},
                                       {.concurrent = true, .wait = 20ms},
                                       {.cpu = 2ms},
                                       {.clients = 128, .cpu = 300us}};
    for (std::size_t i = 0; i < std::size(scenarios); ++i) {
        SpeedModel model(scenarios[i], i);
        EXPECT_GE(model.run(5s).pipelined_share, 0.9) << "scene " << i;
        EXPECT_TRUE(model.verdicts.empty()) << "scene " << i;
    }
}

TEST(PipelineSpeed, AConcurrentServerWithUnevenHandlersGetsPooledConnections) {
    SpeedModel model({.concurrent = true, .wait = 20ms, .spread = 10}, 1);
    model.run(5s);
    EXPECT_LE(model.run(30s).pipelined_share, 0.05);
}

TEST(PipelineSpeed, ATrialLetsThePipelinesDrainWhereTheRateCannotRise) {
    SpeedModel model({.clients = 2000, .think = 10s, .concurrent = true, .wait = 200ms, .spread = 3}, 1);
    model.run(5s);
    EXPECT_EQ(model.verdicts.size(), 1U);
}

TEST(PipelineSpeed, AServerThatRefusesFurtherConnectionsStaysPipelined) {
    SpeedModel model({.wait = 20ms, .pooled_max = 2}, 1);
    model.run(5min);
    EXPECT_TRUE(model.verdicts.empty());
    EXPECT_LE(model.failures, 30) << "three trials";
}

TEST(PipelineSpeed, RefusalsEndTheSwitchToPooledConnections) {
    SpeedModel model({.wait = 20ms, .round_trip = 20ms}, 1);
    model.run(2s);
    model.scenario.pooled_max = 12;
    model.run(3s);
    EXPECT_EQ(model.verdicts.size(), 2U);
}

TEST(PipelineSpeed, FollowsHandlersThatBeginAndStopToWait) {
    SpeedModel model({.cpu = 300us}, 1);
    model.run(2s);
    model.scenario.wait = 20ms;
    model.run(2s);
    EXPECT_EQ(model.run(1s).pipelined_share, 0);
    model.scenario.wait = 0ms;
    model.scenario.cpu = 100us;
    model.run(2s);
    EXPECT_GE(model.run(1s).pipelined_share, 0.9);
    ASSERT_EQ(model.verdicts.size(), 2U);
    EXPECT_FALSE(model.verdicts.back().slower);
}

TEST(PipelineSpeed, ComparesRarelyButAtLeastOnceAnHour) {
    SpeedModel model({.clients = 8, .wait = 900ms}, 1);
    model.run(1h);
    EXPECT_LE(model.run(2h).pipelined_share, 0.005);
    EXPECT_EQ(model.verdicts.size(), 1U);
    model.scenario.concurrent = true;
    model.run(1h);
    EXPECT_GE(model.run(5min).pipelined_share, 0.9);
}

TEST(PipelineSpeed, ASampleThatNeverEndsDelaysTheNextOneByASecond) {
    PipelineSpeed speed;
    int samples = 0;
    for (Instant now{}; now < Instant{2500ms}; now += 1ms)
        samples += speed.assign(now) == PipelineGroup::kSample ? 1 : 0;
    EXPECT_EQ(samples, 3);
}

TEST(PipelineSpeed, ARequestThatAStallReturnsDoesNotCountAsFast) {
    PipelineSpeed speed;
    for (Instant now{}; now < Instant{20s} && !speed.prefers_pooled(); now += 100ms) {
        const PipelineGroup group = speed.assign(now);
        const bool stalls = group == PipelineGroup::kPipelined;
        speed.record({.group = group, .latency = stalls ? 1s : 2s, .returned = stalls}, now);
    }
    EXPECT_TRUE(speed.prefers_pooled());
}

}  // namespace
}  // namespace outrider::proxy
