// Decides from active probes whether ONE endpoint is healthy. Pure: probe results and `now` come in; the
// health state and the time of its next possible change come out. The shell sends the probes and arms the
// timer.
//
// Invariants
//   * Before the first result the endpoint is unknown and counts as healthy: a process that has just started
//     must be able to serve before its first round of checks.
//   * The FIRST result decides at once, both ways. An endpoint that never worked has no credit to use up, and
//     a working one must not wait for healthy_after intervals. (HAProxy takes a new server down on its first
//     failed check; Envoy's thresholds do not apply to a host's first check either.)
//   * The first success of a process decides at once. Only an endpoint that passed, then failed and kept its
//     port needs healthy_after consecutive successes, since it may fail again. A refused connection means
//     that the process is gone, so the next listener is a new process.
//   * Step.changed is true exactly when healthy() differs from before the call.
//   * next_change() has a value only in phi mode, while healthy and after a failure. on_time() at or after
//     that time makes the endpoint unhealthy.
//
// Count: unhealthy_after consecutive failures make the endpoint unhealthy.
//
// Phi: Hayashibara et al., "The phi accrual failure detector" (SRDS 2004).
//   phi(t) = -log10 P(a gap between two successes is longer than t), t = time since the last success.
//   Gaps are taken as normal, with the mean and standard deviation of the last kPhiWindow gaps. The endpoint
//   is unhealthy when phi passes phi_threshold: 8 = wrong once in 10^8 gaps if the model held.
//   * Gaps are kept in units of `interval`, each clamped to kPhiGapMax: one long sleep of this process must
//     not blind the detector for a hundred probes.
//   * The deviation is at least kPhiDeviationMin (a quarter of the interval). With waits of 0.8 to 1.0
//     interval the threshold then maps to consecutive lost probes: 1 = one, 8 = two, 16 = three. With the
//     common tenth of the interval, even 16 would fire on the first lost probe.
//   * The window starts with two gaps of 1 -/+ kPhiDeviationMin intervals (as Akka's detector does), so there
//     is an estimate before there are samples.
//   * Gaps of an outage are not samples: the first success after an outage starts a new gap.
//   * Silence without a failed probe is not evidence, since the checker itself slept. (A refused probe also
//     counts only as silence; phi decides when the silence is too long.)
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <optional>

#include "base/random.h"
#include "base/time.h"

namespace outrider::policy {

inline constexpr std::size_t kPhiWindow = 100;    // gaps
inline constexpr double kPhiGapMax = 4;           // intervals
inline constexpr double kPhiDeviationMin = 0.25;  // intervals
inline constexpr double kPhiThresholdMax = 300;   // a double underflows beyond this

// The caller must keep these ranges; configuration validates them.
struct HealthLimits {
    bool phi = false;                             // else count
    std::uint32_t unhealthy_after = 3;            // consecutive; count mode; positive
    std::uint32_t healthy_after = 2;              // consecutive successes; positive
    double phi_threshold = 8;                     // in (0, kPhiThresholdMax]; phi mode
    Duration interval = std::chrono::seconds(2);  // between probes; above 0
};

class HealthDetector {
  public:
    explicit HealthDetector(HealthLimits limits);

    struct Step {
        bool changed = false;
    };

    Step on_success(Instant now);
    // `refused` means that no process listens, so the next success comes from a new process.
    Step on_failure(Instant now, bool refused = false);
    // A request's connection was refused or not accepted in time. The endpoint becomes unhealthy at once.
    Step on_refused(Instant now);

    // When suspicion passes the threshold if no probe succeeds until then; may lie in the past.
    std::optional<Instant> next_change() const;
    Step on_time(Instant now);

    bool healthy() const { return healthy_; }
    // At least one result has come.
    bool known() const { return known_; }
    // The process that listens now has passed a check.
    bool has_passed() const { return has_passed_; }
    // When healthy() last changed, or the first result if it never did; the epoch while unknown.
    Instant since() const { return since_; }

    // Returns the suspicion level for display: finite, at least 0, and 0 without a reference time. Decisions
    // use next_change(), which solves the same formula for time.
    double phi(Instant now) const;

    // Keeps the health state and the streaks; the new limits apply from the next result. A changed interval
    // resets the gaps.
    void configure(HealthLimits limits);

  private:
    void take_limits(HealthLimits limits);
    void restart_gaps();
    void add_gap(Duration gap);
    void become(bool healthy, Instant now);
    Instant suspicion_time() const;

    HealthLimits limits_;
    double threshold_deviations_ = 0;  // deviations at which phi trips
    bool healthy_ = true;
    bool known_ = false;
    bool has_passed_ = false;
    Instant since_{};
    std::uint32_t successes_ = 0;  // in a row
    std::uint32_t failures_ = 0;   // in a row

    std::optional<Instant> last_success_;  // start of the current gap
    std::array<float, kPhiWindow> gaps_{};
    std::size_t gaps_size_ = 0;
    std::size_t gaps_next_ = 0;
    double mean_ = 1;       // intervals
    double deviation_ = 1;  // intervals
};

// Returns -log10 of the standard normal's upper tail at x. It is finite and increasing for every finite x.
double phi_of_normal(double x);

// Uniform in [0.8, 1.0] of `interval`: a fleet that started together does not probe in step for long.
Duration probe_wait(Duration interval, Random& random);

// Returns the wait between probes of an unhealthy endpoint whose process has not passed a check: a tenth of
// its downtime, from kReturnWaitMin to `interval`. So a restart is noticed at once, and a dead endpoint costs
// little.
inline constexpr Duration kReturnWaitMin = std::chrono::milliseconds(20);
Duration return_wait(Duration out_for, Duration interval);

// The wait before an endpoint's first probe is uniform in [0, min(interval, 100 ms)]. It is short, because
// requests wait for that probe. It is not zero, so that hundreds of connects do not start in one loop turn.
inline constexpr Duration kFirstProbeWaitMax = std::chrono::milliseconds(100);
Duration first_probe_wait(Duration interval, Random& random);

}  // namespace outrider::policy
