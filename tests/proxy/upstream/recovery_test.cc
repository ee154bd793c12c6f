#include "proxy/upstream/recovery.h"

#include <deque>
#include <vector>

#include "gtest/gtest.h"

namespace outrider::proxy::recovery_test {
namespace {

using namespace std::chrono_literals;

constexpr Instant t0 = Instant(1s);

// Two workers release their queued requests to one server. It serves `threads` requests at a time, each in
// `service`, and queues `backlog` more. Time passes in loop turns of 1 ms.
struct Outage {
    std::size_t threads;
    std::size_t backlog;
    Duration service;
    std::size_t waiting_each;

    std::size_t overflowed = 0;
    Duration took{};

    void run() {
        struct Request {
            std::size_t worker;
            Instant sent;
            Instant done;
        };
        struct Worker {
            Recovery recovery;
            std::size_t waiting;
            std::size_t in_flight = 0;
        };
        std::vector<Worker> workers(2, Worker{{}, waiting_each});
        std::deque<Request> queue;
        std::vector<Request> running;
        for (Worker& worker : workers)
            worker.recovery.begin(t0);
        for (Instant now = t0; now < t0 + 60s; now += 1ms) {
            std::erase_if(running, [&](const Request& request) {
                if (request.done > now) return false;
                Worker& worker = workers[request.worker];
                --worker.in_flight;
                worker.recovery.on_response(now - request.sent, now);
                return true;
            });
            for (std::size_t w = 0; w < workers.size(); ++w) {
                Worker& worker = workers[w];
                for (std::size_t n = 0; n < Recovery::kPerTurnMax && worker.waiting != 0 &&
                                        worker.in_flight < worker.recovery.limit(now);
                     ++n) {
                    --worker.waiting;
                    ++worker.in_flight;
                    queue.push_back({w, now, {}});
                }
            }
            while (!queue.empty() && running.size() < threads) {
                running.push_back(queue.front());
                running.back().done = now + service;
                queue.pop_front();
            }
            if (queue.size() > backlog && now < t0 + 1s) overflowed += queue.size() - backlog;
            took = now - t0;
            if (running.empty() && queue.empty() && workers[0].waiting + workers[1].waiting == 0) return;
        }
    }
};

TEST(Recovery, DoesNotOverflowTheAcceptQueueOfASmallServerInItsFirstSecond) {
    for (const Duration service : {1ms, 5ms, 20ms, 80ms}) {
        Outage outage{.threads = 1, .backlog = 5, .service = service, .waiting_each = 60};
        outage.run();
        EXPECT_EQ(outage.overflowed, 0u) << service.count();
        EXPECT_LE(outage.took, service * 120 * 1.2 + 50ms) << service.count();  // the server is rarely idle
    }
}

TEST(Recovery, SlowStartDoublesWithoutQueueing) {
    Outage outage{.threads = 5000, .backlog = 4096, .service = 100ms, .waiting_each = 1000};
    outage.run();
    EXPECT_LE(outage.took, 1500ms);
}

TEST(Recovery, OneSlowResponseDoesNotHoldBackTheOthers) {
    Recovery recovery;
    recovery.begin(t0);
    EXPECT_EQ(recovery.limit(t0 + 99ms), 1u);
    std::size_t limit = 0;
    for (Instant now = t0; now < t0 + 1s; now += 10ms)
        limit = recovery.limit(now);
    EXPECT_EQ(limit, 10u);
}

// The first response is an error that takes 1 ms, and the later ones are pages that take 50 ms. The error's
// latency is a misleading baseline, so only the time limit ends the recovery.
TEST(Recovery, EndsAfterOneSecond) {
    Recovery recovery;
    recovery.begin(t0 - 1min);  // outage longer than any recovery
    EXPECT_EQ(recovery.limit(t0), 2u);
    recovery.begin(t0);
    EXPECT_EQ(recovery.limit(t0), 1u);
    recovery.on_response(1ms, t0 + 1ms);
    for (Instant now = t0 + 50ms; now < t0 + 1s; now += 50ms) {
        recovery.on_response(50ms, now);
        EXPECT_EQ(recovery.limit(now), 2u);
    }
    EXPECT_GT(recovery.limit(t0 + 1s), 1'000'000u);
}

TEST(Recovery, GrowsWithFastResponsesAlone) {
    Recovery recovery;
    recovery.begin(t0);
    recovery.on_response(10ms, t0 + 10ms);
    EXPECT_EQ(recovery.limit(t0 + 10ms), 2u);
    recovery.on_response(21ms, t0 + 31ms);  // queued behind the other request
    EXPECT_EQ(recovery.limit(t0 + 31ms), 2u);
    recovery.on_response(5ms, t0 + 40ms);
    EXPECT_EQ(recovery.limit(t0 + 40ms), 3u);
    recovery.end();
    EXPECT_FALSE(recovery.active());
}

}  // namespace
}  // namespace outrider::proxy::recovery_test
