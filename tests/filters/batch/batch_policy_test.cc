#include "filters/batch/batch_policy.h"

#include <algorithm>
#include <cstdio>
#include <map>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "base/random.h"
#include "tests/base/draw.h"

namespace outrider::filters::batch_test {
namespace {
using namespace std::chrono_literals;
using testing::ElementsAre;
using testing::IsEmpty;
using Member = BatchQueue::Member;

const Instant t0{1000s};

Member member(std::uint64_t id, std::uint64_t bytes = 10, std::size_t items = 1) {
    return {.id = MemberId{id}, .bytes = {bytes}, .items = items};
}
void arrive(BatchQueue& queue, std::uint64_t first, std::uint64_t last, Instant now = t0) {
    for (std::uint64_t id = first; id <= last; ++id) {
        ASSERT_TRUE(queue.arrive(member(id), now));
    }
}
std::vector<std::uint64_t> next(BatchQueue& queue, Instant now = t0) {
    std::vector<std::uint64_t> ids;
    for (const MemberId id : queue.next(now))
        ids.push_back(static_cast<std::uint64_t>(id));
    return ids;
}

TEST(BatchQueue, SendsAtOnceWhenNothingIsInFlight) {
    BatchQueue queue({});
    arrive(queue, 1, 1);
    EXPECT_THAT(next(queue), ElementsAre(1));
    EXPECT_THAT(next(queue), IsEmpty());
}

TEST(BatchQueue, WhileACallIsInFlightTheNextOneFills) {
    BatchQueue queue({.in_flight_max = 1});
    arrive(queue, 1, 1);
    next(queue);
    arrive(queue, 2, 4);
    EXPECT_THAT(next(queue, t0 + 1h), IsEmpty());
    EXPECT_EQ(queue.next_deadline(), std::nullopt);
    queue.finished(1, t0, t0);
    EXPECT_THAT(next(queue), ElementsAre(2, 3, 4));
}

TEST(BatchQueue, ASlowCallStopsCountingUntilFourCallsRun) {
    BatchQueue queue({});
    arrive(queue, 1, 1);
    next(queue);
    Instant now = t0;
    for (std::uint64_t id = 2; id <= 4; ++id) {
        arrive(queue, id, id, now);
        now += 100ms;
        EXPECT_THAT(next(queue, now - 1ns), IsEmpty());
        EXPECT_EQ(queue.next_deadline(), now);
        EXPECT_THAT(next(queue, now), ElementsAre(id));
    }
    arrive(queue, 5, 6, now);
    EXPECT_THAT(next(queue, now + 1h), IsEmpty());
    EXPECT_EQ(queue.next_deadline(), std::nullopt);
    queue.finished(1, t0, now + 1h);
    EXPECT_THAT(next(queue, now + 1h), ElementsAre(5, 6)) << "the other three do not count again";
}

TEST(BatchQueue, AServerThatIsAlwaysSlowKeepsOneCall) {
    BatchQueue queue({}, /*last_duration=*/1s);
    arrive(queue, 1, 1);
    next(queue);
    arrive(queue, 2, 2);
    EXPECT_EQ(queue.next_deadline(), t0 + 4s);
    queue.finished(1, t0, t0 + 2s);
    next(queue, t0 + 2s);
    arrive(queue, 3, 3);
    EXPECT_EQ(queue.next_deadline(), t0 + 2s + 8s);
}

TEST(BatchQueue, OvertakenCallIsNotTheBaselineForTheNext) {
    BatchQueue queue({});
    arrive(queue, 1, 1);
    next(queue);
    arrive(queue, 2, 2);
    next(queue, t0 + 1s);
    queue.finished(1, t0 + 1s, t0 + 1s + 5ms);
    queue.finished(1, t0, t0 + 5s);
    EXPECT_EQ(queue.last_duration(), 5ms);
}

TEST(BatchQueue, ASlowCallAtAnUnusableEndpointFreesNoSecondCallElsewhere) {
    BatchQueue queue({.items_max = 1});
    arrive(queue, 1, 3);
    next(queue);
    queue.set_endpoints({.usable = 1, .stranded_calls = 1});
    EXPECT_THAT(next(queue, t0 + 1s), ElementsAre(2));
    EXPECT_THAT(next(queue, t0 + 1s), IsEmpty());
}

TEST(BatchQueue, HalvesLeaveAtOnceUpToTheCap) {
    for (const auto cap : {std::optional<std::size_t>(), std::optional<std::size_t>(1)}) {
        BatchQueue queue({.in_flight_max = cap});
        for (std::uint64_t id = 1; id <= 6; id += 2)
            queue.return_in_halves(std::vector{member(id), member(id + 1)});
        std::size_t calls = 0;
        while (!next(queue).empty())
            ++calls;
        EXPECT_EQ(calls, cap.value_or(4));
    }
}

TEST(BatchQueue, NamesTheLimitThatKeepsMembersWaiting) {
    using enum BatchQueue::Limit;
    for (const auto& [limits, binding] :
         {std::pair(BatchLimits{}, kInFlight), std::pair(BatchLimits{.items_max = 2}, kItems),
          std::pair(BatchLimits{.bytes_max = {25}}, kBytes)}) {
        BatchQueue queue(limits);
        arrive(queue, 1, 3);
        next(queue);
        arrive(queue, 4, 500);
        EXPECT_EQ(queue.binding_limit(), binding);
        EXPECT_EQ(queue.longest_wait(t0 + 3s), 3s);
    }
}

TEST(BatchQueue, LingerIsABoundedWaitFromTheFirstMember) {
    BatchQueue queue({.items_max = 3, .linger = 5ms});
    arrive(queue, 1, 1, t0);
    arrive(queue, 2, 2, t0 + 4ms);
    EXPECT_THAT(next(queue, t0 + 4999us), IsEmpty());
    EXPECT_EQ(queue.next_deadline(), t0 + 5ms);
    EXPECT_THAT(next(queue, t0 + 5ms), ElementsAre(1, 2));
    arrive(queue, 3, 4, t0 + 6ms);
    queue.finished(2, t0 + 5ms, t0 + 6ms);
    EXPECT_EQ(queue.next_deadline(), t0 + 11ms);
    arrive(queue, 5, 5, t0 + 7ms);
    EXPECT_EQ(queue.next_deadline(), std::nullopt) << "it is full";
    EXPECT_THAT(next(queue, t0 + 7ms), ElementsAre(3, 4, 5));
}

TEST(BatchQueue, ACallIsBoundedByItemsAndByBytes) {
    BatchQueue queue({.items_max = 3, .bytes_max = {100}, .in_flight_max = 10});
    arrive(queue, 1, 5);
    for (const Member& one : {member(6, 81), member(7, 100), member(8, 1, 2), member(9, 1, 2), member(10)})
        queue.arrive(one, t0);
    EXPECT_THAT(next(queue), ElementsAre(1, 2, 3));
    EXPECT_THAT(next(queue), ElementsAre(4, 5)) << "6 would make it 101 bytes";
    EXPECT_THAT(next(queue), ElementsAre(6));
    EXPECT_THAT(next(queue), ElementsAre(7));
    EXPECT_THAT(next(queue), ElementsAre(8)) << "9 would make it 4 items";
    EXPECT_THAT(next(queue), ElementsAre(9, 10));
}

TEST(BatchQueue, InFlightMaxBoundsConcurrentCalls) {
    BatchQueue queue({.in_flight_max = 2});
    for (std::uint64_t id = 1; id <= 2; ++id) {
        arrive(queue, id, id);
        EXPECT_THAT(next(queue), ElementsAre(id));
    }
    arrive(queue, 3, 5);
    EXPECT_THAT(next(queue, t0 + 1h), IsEmpty());
    queue.finished(1, t0, t0);
    EXPECT_THAT(next(queue), ElementsAre(3, 4, 5));
}

TEST(BatchQueue, AFullQueueRefusesAndDoesNotLinger) {
    BatchQueue queue({.linger = 1s, .waiting_max = 2});
    arrive(queue, 1, 2);
    EXPECT_FALSE(queue.arrive(member(3), t0));
    queue.cancel_request(MemberId{1});
    EXPECT_TRUE(queue.arrive(member(3), t0));
    EXPECT_THAT(next(queue), ElementsAre(2, 3));
}

TEST(BatchQueue, TheHalvesOfARefusedCallGoFirstApartAndWithoutLinger) {
    BatchQueue queue({.linger = 1s, .in_flight_max = 10});
    arrive(queue, 9, 9);
    queue.return_in_halves(std::vector{member(1), member(2), member(3), member(4), member(5)});
    EXPECT_THAT(next(queue), ElementsAre(1, 2));
    queue.return_in_halves(std::vector{member(1), member(2)});
    EXPECT_THAT(next(queue), ElementsAre(1));
    EXPECT_THAT(next(queue), ElementsAre(2));
    EXPECT_THAT(next(queue), ElementsAre(3, 4, 5));
    EXPECT_THAT(next(queue), IsEmpty());
    EXPECT_THAT(next(queue, t0 + 1s), ElementsAre(9));
}

TEST(BatchQueue, BisectionIsolatesOneBadMemberOf64Within13Calls) {
    for (std::uint64_t bad = 1; bad <= 64; ++bad) {
        BatchQueue queue({});
        arrive(queue, 1, 64);
        std::size_t calls = 0;
        std::size_t accepted = 0;
        for (auto call = next(queue); !call.empty(); call = next(queue)) {
            ++calls;
            queue.finished(call.size(), t0, t0);
            if (std::count(call.begin(), call.end(), bad) == 0) {
                accepted += call.size();
            } else if (call.size() > 1) {
                std::vector<Member> members;
                for (const std::uint64_t id : call)
                    members.push_back(member(id));
                queue.return_in_halves(members);
            }
        }
        EXPECT_EQ(accepted, 63u);
        EXPECT_EQ(calls, 13u);
    }
}

TEST(BatchQueue, MembersAreSpreadOverTheFreeEndpoints) {
    BatchQueue queue({});
    queue.set_endpoints({.usable = 3});
    arrive(queue, 1, 5);
    EXPECT_THAT(next(queue), ElementsAre(1, 2));
    EXPECT_THAT(next(queue), ElementsAre(3, 4));
    EXPECT_THAT(next(queue), ElementsAre(5));
    arrive(queue, 6, 6);
    queue.set_endpoints({.usable = 2, .stranded_calls = 1});
    EXPECT_THAT(next(queue), IsEmpty());
    queue.finished(1, t0, t0);
    EXPECT_THAT(next(queue), ElementsAre(6));
}

// Models a client process that keeps `at_once` requests in flight, and needs the time `each` to send a new
// request after a response. It uses the connection that has been idle longest. The server responds instantly.
// The run begins with a request on every connection.
struct Served {
    std::size_t calls = 0;
    std::size_t delayed = 0;  // calls that stalled the client
};
Served serve_1000(std::size_t connections, std::size_t at_once, Duration each, bool rotates = true) {
    const std::vector<char> pool(connections);
    BatchQueue queue({});
    Instant now = t0;
    const auto respond = [&] {
        const std::vector<std::uint64_t> call = next(queue, now);
        if (!call.empty()) queue.finished(call.size(), now, now);
        for (const std::uint64_t id : call)
            queue.responded(&pool[id], now);
        return !call.empty();
    };
    arrive(queue, 0, connections - 1);
    respond();
    Served served;
    for (std::size_t i = 0; i < 1000; ++i) {
        const std::size_t id = rotates ? i % connections : 0;
        queue.arrive({.id = MemberId{id}, .connection = &pool[id]}, now += each);
        served.calls += respond() ? 1 : 0;
        if (queue.waiting() < at_once) continue;
        now = queue.next_deadline().value();
        EXPECT_TRUE(respond());
        ++served.calls;
        ++served.delayed;
    }
    return served;
}

TEST(BatchQueue, SlowClientSharesCallsAndNeverStarves) {
    for (const std::size_t connections : {10u, 64u}) {
        const Served served = serve_1000(connections, connections, 2ms);
        EXPECT_LE(served.calls, 200u);
        EXPECT_EQ(served.delayed, 0u);
    }
}

TEST(BatchQueue, RemainingClientsStopWaitingSoonAfterABurst) {
    EXPECT_EQ(serve_1000(7, 1, 1ms).delayed, 0u);
    EXPECT_EQ(serve_1000(64, 1, 1ms, false).delayed, 1u);
    for (const std::size_t at_once : {1u, 3u, 7u})
        EXPECT_LE(serve_1000(64, at_once, 1ms).delayed, 6u) << at_once;
}

TEST(BatchQueue, ALoneClientDoesNotWaitForTheMembersOfAFrozenCall) {
    BatchQueue queue({});
    arrive(queue, 1, 64);
    next(queue);
    queue.set_endpoints({.usable = 2});
    arrive(queue, 99, 99);
    EXPECT_THAT(next(queue), ElementsAre(99));
}

TEST(BatchQueue, OnlyAFastServerGetsLargerCallsInsteadOfOneAtEachEndpoint) {
    for (const Duration call_time : {2ms, 20ms}) {
        BatchQueue queue({});
        arrive(queue, 1, 8);
        queue.finished(next(queue).size(), t0, t0 + call_time);
        queue.set_endpoints({.usable = 4});
        arrive(queue, 1, 8);
        EXPECT_EQ(next(queue).size(), call_time == 2ms ? 4u : 2u);
    }
}

TEST(BatchQueue, SendsEachMemberOnceInOrderWithinTheBounds) {
    for (std::uint64_t seed = 1; seed <= 100; ++seed) {
        SCOPED_TRACE(seed);
        Random random{seed};
        const BatchLimits limits{
            .items_max = 1 + random.below(8),
            .bytes_max = {200},
            .linger = Duration(random.below(3) * 1'000'000),
            .in_flight_max = seed % 2 == 0 ? std::optional(1 + random.below(3)) : std::nullopt,
            .waiting_max = 30};
        BatchQueue queue(limits);
        const std::size_t usable = 1 + random.below(3);
        queue.set_endpoints({.usable = usable});
        std::deque<std::pair<std::size_t, Instant>> calls;
        std::map<MemberId, Member> waiting;
        std::uint64_t next_id = 1;
        MemberId last_sent{};
        Instant now = t0;
        for (int step = 0; step < 2'000; ++step) {
            now += Duration(random.below(seed % 4 == 1 ? 100'000'000 : 500'000));
            enum Action { kArrive, kCancel, kFinishCall };
            const Action action = draw_case<Action>(random, {{kArrive, 6}, {kCancel, 1}, {kFinishCall, 3}});
            if (action == kArrive) {
                const Member m = member(next_id++, random.below(201),
                                        1 + random.below(std::min<std::size_t>(3, limits.items_max)));
                if (queue.arrive(m, now)) waiting[m.id] = m;
            } else if (action == kCancel && !waiting.empty()) {
                queue.cancel_request(waiting.begin()->first);
                waiting.erase(waiting.begin());
            } else if (!calls.empty()) {
                queue.finished(calls.front().first, calls.front().second, now);
                calls.pop_front();
            }
            for (auto call = queue.next(now); !call.empty(); call = queue.next(now)) {
                calls.emplace_back(call.size(), now);
                std::uint64_t bytes = 0;
                std::size_t items = 0;
                for (const MemberId id : call) {
                    ASSERT_GT(id, last_sent);
                    last_sent = id;
                    bytes += waiting.at(id).bytes.value;
                    items += waiting.at(id).items;
                    waiting.erase(id);
                }
                ASSERT_LE(items, limits.items_max);
                ASSERT_LE(bytes, 200u);
            }
            ASSERT_EQ(queue.waiting(), waiting.size());
            ASSERT_LE(calls.size(), usable * limits.in_flight_max.value_or(4));
            const auto deadline = queue.next_deadline();
            ASSERT_TRUE(!deadline || *deadline > now) << "what is due has left";
            ASSERT_TRUE(waiting.empty() || deadline ||
                        calls.size() == usable * limits.in_flight_max.value_or(4))
                << "no member waits without a reason";
        }
    }
}

// Models closed-loop clients against a service that processes one call at a time.
struct Rate {
    double responses_per_second = 0;
    double p50_ms = 0;
};
Rate closed_loop(std::size_t clients, BatchLimits limits, Duration fixed, Duration each) {
    BatchQueue queue(limits);
    std::vector<Duration> asked(clients);
    std::vector<double> latencies;
    Duration now{};
    struct Running {
        Instant began;
        Duration ends;
        std::vector<MemberId> members;
    };
    std::deque<Running> running;
    Duration free_at{};
    const auto ask = [&](MemberId client) {
        asked[static_cast<std::size_t>(client)] = now;
        queue.arrive({.id = client, .bytes = {100}}, t0 + now);
    };
    const auto send = [&] {
        for (auto call = queue.next(t0 + now); !call.empty(); call = queue.next(t0 + now)) {
            free_at = std::max(free_at, now) + fixed + each * static_cast<int>(call.size());
            running.push_back({t0 + now, free_at, call});
        }
    };
    for (std::size_t i = 0; i < clients; ++i) {
        ask(MemberId{i});
        send();
    }
    while (now < 10s) {
        const Running call = std::move(running.front());
        running.pop_front();
        now = call.ends;
        queue.finished(call.members.size(), call.began, t0 + now);
        for (const MemberId client : call.members) {
            latencies.push_back(seconds_of(now - asked[static_cast<std::size_t>(client)]) * 1e3);
            ask(client);
        }
        send();
    }
    const auto middle = latencies.begin() + static_cast<std::ptrdiff_t>(latencies.size() / 2);
    std::nth_element(latencies.begin(), middle, latencies.end());
    return {.responses_per_second = static_cast<double>(latencies.size()) / seconds_of(now),
            .p50_ms = *middle};
}

TEST(BatchSimulation, ACallThatCostsAMillisecondIsSharedByMany) {
    const BatchLimits unbatched{.items_max = 1};
    for (const std::size_t clients : {std::size_t{1}, std::size_t{64}, std::size_t{256}}) {
        const Rate one = closed_loop(clients, unbatched, 1ms, 2us);
        const Rate many = closed_loop(clients, {}, 1ms, 2us);
        std::printf("%3zu clients: unbatched %7.0f/s p50 %6.2f ms   batched %7.0f/s p50 %6.2f ms\n", clients,
                    one.responses_per_second, one.p50_ms, many.responses_per_second, many.p50_ms);
        if (clients == 1) {
            EXPECT_LE(many.p50_ms, 1.05 * one.p50_ms);
        }
        if (clients > 1) {
            EXPECT_GE(many.responses_per_second, 10 * one.responses_per_second);
        }
    }
}

}  // namespace
}  // namespace outrider::filters::batch_test
