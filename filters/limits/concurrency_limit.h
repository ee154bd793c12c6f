// Derives from latency how many requests of a route may be in flight. The class reads no clock: the caller
// reports when requests start and end. It is not thread-safe, so each worker has its own limit for a route.
//
// An overloaded upstream responds late to everything, and late responses are wasted work. Requests over the
// limit are refused at once, so that admitted requests complete in time.
//
// Sources: Netflix's concurrency-limits (Gradient2Limit: gradient, tolerance, no unused growth) and Envoy's
// adaptive concurrency filter (the no-queue latency is remeasured at a low limit). Little's law links them:
// with a limit L on a server that serves c at once, latency is L / c times the baseline.
//
// The baseline is the upstream's latency without a queue. Latencies are averaged over windows. A window ends
// once it has kWindowSamples samples and has lasted kWindowMin, or has kWindowSlowSamples and has lasted
// kWindowSlow. Then the limit is updated:
//     gradient = clamp(kTolerance * baseline / mean latency, kGradientMin, 1), at most 1 - share of drops
//     limit    = gradient * limit + max(1, sqrt(limit) / 2)       (without the last term at kGradientMin)
// So a saturated server is held at about 1.5 c + sqrt(c): always busy, at about twice the baseline latency.
//
// Each of these rules prevents a known failure of adaptive limits:
//   * A window that used less than half the limit changes nothing: idle or light traffic is no evidence. So
//     the limit settles near twice the peak demand, and stays there through the night.
//   * Until the first gradient below 1, the limit doubles with each window that refused a
//     request (slow start).
//   * After a decrease the next window starts one mean latency later. Samples of requests admitted before the
//     decrease would cause the same decrease again.
//   * Each latency counts as at most kOutlierTimes baselines: one stuck request is not an overload. The
//     gradient reaches its minimum long before that.
//   * The baseline is the lowest mean of an epoch of kEpochSamples samples. The lowest single latency would
//     be a fluke, and a long average would drift until overload looks normal. A window below a quarter of the
//     baseline indicates a recovered service, and is adopted at once.
//   * The baseline rises only by measurement: for kMeasureMin or more, only a quarter of the limit is
//     admitted. The mean latency after the queue has emptied becomes the baseline, capped at twice the old
//     one. A measurement sheds load, so it runs only if a recent window refused requests for latency.
//   * Measurements run in slots, one per kMeasurePeriod, at times derived from the seed. All workers of a
//     process get the SAME seed. If they measured in turn, each would mistake the others' queue for service
//     time, and the baseline would creep up. (Simulated, 4 workers at twice the capacity: 5.0 ms after 90
//     minutes with one seed, 20 ms after 30 minutes with four.) Other processes have other seeds, so the
//     effect remains among many clients of one upstream: this limit belongs in front of an instance.
//   * After kSheddingWindows slow windows with refusals, a measurement starts outside a slot, at most once
//     per kMeasureEarlyPeriod. It may only lower the baseline, which may have been learnt under overload.
//
// Expected results: the test simulates servers of concurrency 4 to 200 with a service time of 5 ms (equal,
// exponential and mixed), at 2 and 4 times their capacity. The p99 of admitted requests stays below 3 times
// the p99 at half load, and the server works above 0.9 of its capacity. A second after the overload almost
// nothing is refused. A service that gets 100 times slower is limited to min. The limit recovers two seconds
// after the service has recovered and finished its slow requests. A permanent slowdown by a factor f is
// accepted after log2(f) slots. With very low concurrency and latencies that differ twentyfold, up to 2 % can
// be refused at half load, because the server does fill up. The workers' limits may differ; only their
// sum is controlled.
//
// Invariants
//   * limit() is at least 1 and otherwise in [min, max], rounded down, even during a measurement.
//   * in_flight() counts acquired and unreleased permits. It can exceed limit() after a decrease or
//     during a measurement.
//   * baseline() rises only by a measurement in a slot, to at most twice its value. It is provisional during
//     its first epoch, and may also rise once at the end of that epoch.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <cstdint>

#include "base/time.h"

namespace outrider::filters {

// Bounds one worker's share of the route's limit, so fractions are allowed. 0 < min <= max must hold.
struct ConcurrencyLimits {
    double min = 4;
    double max = 512;
};

class ConcurrencyLimit {
  public:
    // Starts at kStart, clamped to [min, max]. `seed` must be equal for a route in all workers of a process,
    // and differ between processes.
    ConcurrencyLimit(ConcurrencyLimits limits, std::uint64_t seed);

    static constexpr double kStart = 16;
    static constexpr double kTolerance = 1.5;
    static constexpr double kGradientMin = 0.5;
    static constexpr double kOutlierTimes = 8;
    static constexpr std::uint32_t kSheddingWindows = 3;
    static constexpr std::uint32_t kWindowSamples = 40;
    static constexpr Duration kWindowMin = std::chrono::milliseconds(20);
    static constexpr std::uint32_t kWindowSlowSamples = 5;
    static constexpr Duration kWindowSlow = std::chrono::milliseconds(500);
    static constexpr std::uint32_t kEpochSamples = 500;

    // After this time without a request in flight, the window and the epoch start again.
    static constexpr Duration kIdle = std::chrono::seconds(1);

    static constexpr Duration kMeasurePeriod = std::chrono::seconds(30);
    static constexpr Duration kMeasureEarlyPeriod = std::chrono::seconds(10);
    static constexpr Duration kMeasureMin = std::chrono::milliseconds(100);
    static constexpr Duration kMeasureMax = std::chrono::seconds(5);  // ends even without kMeasureSamples
    static constexpr std::uint32_t kMeasureSamples = 50;

    // Returns whether a request may start. After true, the caller must call release() exactly once. After
    // false, the caller refuses the request.
    bool try_acquire(Instant now);

    enum class Outcome : std::uint8_t {
        kSample,   // completed: the latency counts
        kDropped,  // timeout, or upstream reported overload
        kIgnored,  // canceled, or failed too fast
    };

    // Ends a request that try_acquire() has admitted. `latency` counts from that call, and matters
    // only for kSample.
    void release(Instant now, Duration latency, Outcome outcome);

    // Returns how many requests may be in flight now. The number is lower during a measurement.
    std::uint32_t limit() const;

    std::uint32_t in_flight() const { return in_flight_; }
    bool measuring() const { return measurement_.active; }

    // Returns the mean latency without a queue, or 0 before the first window with a sample has ended.
    Duration baseline() const { return Duration(static_cast<Duration::rep>(baseline_)); }

    // Returns how long a refused client should wait: twice the recent latency, but from 100 ms to 10 s.
    Duration retry_after() const;

    // Applies new bounds after a reload, and keeps all that was measured.
    void configure(ConcurrencyLimits limits);

  private:
    struct Mean {
        double sum = 0;  // ns
        std::uint32_t count = 0;
        void add(double value);
        double value() const { return sum / count; }
    };

    struct Window {
        // Samples before this time are ignored. After a decrease of the limit, the time is in the future.
        Instant start{};

        Mean latency;
        std::uint32_t drops = 0;
        std::uint32_t in_flight_peak = 0;
        std::uint32_t refused = 0;
    };

    // One measurement of the baseline.
    struct Measurement {
        bool active = false;

        // True if the result may raise the baseline.
        bool may_rise = false;

        // Only requests that are admitted from this time on are sampled, because the queue must empty first.
        Instant count_from{};

        // The measurement ends at `end` if it has kMeasureSamples, and at `deadline` in any case.
        Instant end{};
        Instant deadline{};

        double reduced_limit = 0;
        Mean latency;
    };

    // Applies the changes that are due to the passage of time.
    void on_time(Instant now);

    void close_window(Instant now);

    // Returns the factor by which the current window scales the limit; see the top of this file.
    double gradient() const;

    // Updates the baseline from a window's mean.
    void update_baseline(double mean);

    void start_measurement(Instant now, bool may_rise);
    void end_measurement(Instant now);
    void restart_window(Instant start);

    // Returns the next time at which a regular measurement may start.
    Instant slot_after(Instant now) const;

    ConcurrencyLimits limits_;
    std::uint64_t seed_;
    double limit_;
    bool slow_start_ = true;
    std::uint32_t in_flight_ = 0;
    double baseline_ = 0;  // ns

    // True while the baseline rests on less than a whole epoch of samples.
    bool baseline_provisional_ = true;

    double last_mean_ = 0;  // ns
    Window window_;
    Mean epoch_;
    Measurement measurement_;

    // Rises with each slow window that refused a request, up to kSheddingWindows. Falls with each window that
    // refused none.
    std::uint32_t shedding_windows_ = 0;

    Instant next_slot_{};

    // No measurement starts outside a slot before this time.
    Instant early_from_{};

    Instant last_event_{};
};

}  // namespace outrider::filters
