// Learns whether pipelining makes an endpoint slower than pooled connections do. Most servers handle the
// requests of one connection one after another, so their handlers' waits add up. Each worker has one object
// for each endpoint.
//
// No fixed threshold works, because a long round trip looks like a queue. So this class compares requests
// that clients send anyway, and no request is sent twice. A comparison has two steps:
//   1. The sample. Eight requests that would wait behind others take a pooled connection, one at a time. If
//      these are not clearly faster than the rest, the verdict is "pipelined".
//   2. The trial. All requests take pooled connections for a moment. The sample alone can mislead: at a
//      server that is short of CPU, its few requests are faster only because they jump the queue. Only a
//      faster trial means "pooled". A server may limit its connections, so a trial is aborted if requests
//      fail or connections hang.
// A verdict remains valid for a time that grows with the comparison's cost, or until the latency changes
// threefold.
//
// Invariants:
//   * an endpoint whose requests never wait behind others gets no pooled request from this class
//   * a request that never ends does not block a comparison
// The constants are tuned in the model of tests/proxy/upstream/pipeline_speed_model.h. Each call is O(1).
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <cstdint>
#include <optional>

#include "base/time.h"

namespace outrider::proxy {

// Says in which group of a comparison a request's latency counts.
enum class PipelineGroup : std::uint8_t { kNone, kPipelined, kSample, kPooled };

class PipelineSpeed {
  public:
    // Returns true during a trial, and under the verdict "pooled". Each request then belongs to kPooled, and
    // takes a pooled connection if one is available.
    bool prefers_pooled() const { return phase_ == Phase::kTrial || phase_ == Phase::kPooled; }

    // Returns kSample if a request should take a pooled connection, or else kPipelined. While
    // prefers_pooled() is false, call this for each request that would wait behind another.
    PipelineGroup assign(Instant now);

    // Describes one attempt that has ended.
    struct Measurement {
        PipelineGroup group = PipelineGroup::kNone;

        // This is the time until the response headers, or until the attempt ended without them.
        Duration latency{};

        // True if a pipeline has handed the request back without a response.
        bool returned = false;

        // True after an error, a 429 or a 5xx.
        bool failed = false;

        // This share of the endpoint's connections, from 0 to 1, still awaits a first response. The server
        // may not have accepted those connections.
        double unanswered_share = 0;
    };

    // Holds the result of a comparison.
    struct Verdict {
        // True if pipelining is slower, which is the verdict "pooled".
        bool slower = false;

        // These are the typical latencies.
        Duration pipelined{};
        Duration pooled{};
    };

    // Adds a measurement. Returns a verdict only when the verdict changes, so that the caller can log it.
    std::optional<Verdict> record(const Measurement& measurement, Instant now);

    // True if requests take pooled connections because of a verdict.
    bool found_slower() const { return slower_ && prefers_pooled(); }

    // Returns true for a few seconds after an aborted trial. The caller should then close connections that
    // become idle, so that the server accepts the waiting ones.
    bool sheds_connections(Instant now) const { return now < sheds_until_; }

  private:
    enum class Phase : std::uint8_t { kSample, kTrial, kPipelined, kPooled };

    // Keeps a geometric mean, which a few very slow responses hardly move.
    class Latencies {
      public:
        void add(Duration latency);
        std::uint64_t count() const { return count_; }
        Duration typical() const;  // 0 if empty

      private:
        double log_sum_ = 0;
        std::uint64_t count_ = 0;
    };

    void begin_window(Phase phase, Instant at);
    // Returns the window's responses per second.
    double window_rate(Instant now) const;
    double failure_share() const { return static_cast<double>(failed_) / static_cast<double>(ended_); }
    bool pooled_fail_more() const;
    void review_verdict(Instant now);
    std::optional<Verdict> end_sample(Instant now);
    std::optional<Verdict> end_trial(Instant now);
    std::optional<Verdict> abort_trial(Instant now);
    // Adopts `verdict` for `stands_for`, or for longer if it repeats the last one. Returns only a changed
    // verdict.
    std::optional<Verdict> decide(const Verdict& verdict, Duration stands_for, Instant now);

    Phase phase_ = Phase::kSample;
    bool slower_ = false;  // the last verdict

    // A window is one period of measurement. It holds pooled latencies while prefers_pooled(), and
    // otherwise pipelined ones.
    Latencies window_;
    std::optional<Instant> window_began_;

    // These two count the attempts since begin_window(), including those during the lead-in of a trial.
    std::uint64_t ended_ = 0;
    std::uint64_t failed_ = 0;

    // Phase::kSample measures two windows, and keeps the typical latency of the first one here.
    std::optional<Duration> first_window_;

    // Holds the latencies of the sample. It stays full until the next comparison, so assign() adds no
    // request.
    Latencies sample_;
    Instant next_sample_at_{};

    // A window is compared with this latency: the pipelined one in a trial, and later the verdict's winner.
    Duration reference_{};

    double pipelined_rate_ = 0;  // responses a second
    double pipelined_failure_share_ = 0;
    Instant last_pipelined_at_{};
    Instant verdict_ends_{};
    Duration verdict_length_{};
    Instant sheds_until_{};
};

}  // namespace outrider::proxy
