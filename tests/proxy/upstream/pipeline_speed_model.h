// Models clients, two pipelined connections, a pool, and a server with one CPU, around a real PipelineSpeed.
#pragma once

#include <algorithm>
#include <array>
#include <cmath>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <vector>

#include "base/random.h"
#include "proxy/upstream/pipeline_speed.h"

namespace outrider::proxy {

struct SpeedScenario {
    int clients = 16;
    Duration think{};  // mean pause between requests

    // True if the server handles the requests of one connection concurrently, like Node.js.
    bool concurrent = false;

    // A handler's median wait, and the largest factor by which an individual wait differs from it.
    Duration wait{};
    double spread = 1.05;

    Duration cpu = std::chrono::microseconds(100);
    Duration round_trip = std::chrono::microseconds(100);

    // The server stalls for this long about once a second.
    Duration freeze{};

    // Pooled requests above this number fail at once.
    int pooled_max = 1000;

    bool only_pooled = false;
};

class SpeedModel {
  public:
    struct Figures {
        double median_ms = 0;
        double pipelined_share = 0;
    };

    SpeedModel(const SpeedScenario& first, std::uint64_t seed) : scenario(first), random_(seed) {
        for (int i = 0; i < scenario.clients; ++i)
            think();
        freeze();
    }

    // Runs for `time`, and returns the statistics of the requests that end during it.
    Figures run(Duration time) {
        latencies_.clear();
        pipelined_ = 0;
        for (const Instant end = now_ + time; now_ < end;) {
            const auto event = events_.extract(events_.begin());
            now_ = event.key();
            event.mapped()();
        }
        std::ranges::sort(latencies_);
        return {.median_ms = 1000 * seconds_of(latencies_.at(latencies_.size() / 2)),
                .pipelined_share = pipelined_ / static_cast<double>(latencies_.size())};
    }

    SpeedScenario scenario;
    std::vector<PipelineSpeed::Verdict> verdicts;
    int failures = 0;

  private:
    struct Job;
    using JobRef = std::shared_ptr<Job>;
    struct Connection {
        int depth = 0;
        std::deque<JobRef> at_server;
    };
    struct Job {
        Instant began{};
        PipelineGroup group = PipelineGroup::kNone;
        Connection* connection = nullptr;  // null: pooled
        bool handled = false;
        bool failed = false;
    };

    void after(Duration delay, std::function<void()> event) {
        events_.emplace(now_ + delay, std::move(event));
    }
    void think() {
        after(uniform({}, 2 * scenario.think, random_), [this] { send(); });
    }
    void freeze() {
        cpu_free_at_ = std::max(cpu_free_at_, now_) + scenario.freeze;
        after(uniform({}, std::chrono::seconds(2), random_), [this] { freeze(); });
    }

    void send() {
        const JobRef job = std::make_shared<Job>();
        job->began = now_;
        Connection& shortest = *std::ranges::min_element(connections_, {}, &Connection::depth);
        if (scenario.only_pooled || speed_.prefers_pooled()) {
            job->group = PipelineGroup::kPooled;
        } else if (shortest.depth != 0) {
            job->group = speed_.assign(now_);
        }
        if (job->group == PipelineGroup::kNone || job->group == PipelineGroup::kPipelined) {
            job->connection = &shortest;
            ++shortest.depth;
        } else {
            job->failed = pooled_ >= scenario.pooled_max;
            if (job->failed) {
                respond(job);
                return;
            }
            ++pooled_;
        }
        after(scenario.round_trip / 2, [this, job] {
            if (job->connection != nullptr) job->connection->at_server.push_back(job);
            if (job->connection == nullptr || scenario.concurrent || job->connection->at_server.size() == 1)
                handle(job);
        });
    }

    void handle(const JobRef& job) {
        cpu_free_at_ =
            std::max(cpu_free_at_, now_) + uniform(scenario.cpu / 2, scenario.cpu * 3 / 2, random_);
        const double wait = nanos_of(scenario.wait) * std::pow(scenario.spread, 2 * random_.unit() - 1);
        after(cpu_free_at_ - now_ + duration_of_nanos(wait), [this, job] {
            job->handled = true;
            if (job->connection == nullptr) {
                respond(job);
                return;
            }
            std::deque<JobRef>& queue = job->connection->at_server;
            for (; !queue.empty() && queue.front()->handled; queue.pop_front())
                respond(queue.front());
            if (!queue.empty() && !scenario.concurrent) handle(queue.front());
        });
    }

    void respond(const JobRef& job) {
        after(scenario.round_trip / 2, [this, job] {
            if (job->connection != nullptr) {
                --job->connection->depth;
                ++pipelined_;
            } else if (job->failed) {
                ++failures;
            } else {
                --pooled_;
            }
            latencies_.push_back(now_ - job->began);
            const auto verdict = speed_.record(
                {.group = job->group, .latency = latencies_.back(), .failed = job->failed}, now_);
            if (verdict) verdicts.push_back(*verdict);
            think();
        });
    }

    Random random_;
    PipelineSpeed speed_;
    Instant now_{};
    Instant cpu_free_at_{};
    std::multimap<Instant, std::function<void()>> events_;
    std::array<Connection, 2> connections_;
    std::vector<Duration> latencies_;
    double pipelined_ = 0;
    int pooled_ = 0;  // in flight
};

}  // namespace outrider::proxy
