// Decides from active probes whether one endpoint is healthy, by counting their results. Pure: the shell
// sends the probes and arms the timer.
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
//   * After the first result, unhealthy_after consecutive failures make the endpoint unhealthy.
#pragma once

#include <cstdint>

#include "base/random.h"
#include "base/time.h"

namespace outrider::policy {

// Both limits count consecutive results and are positive; configuration validates them.
struct HealthLimits {
    std::uint32_t unhealthy_after = 3;
    std::uint32_t healthy_after = 2;
};

class HealthDetector {
  public:
    explicit HealthDetector(HealthLimits limits) { configure(limits); }

    void on_success();
    // `refused` means that no process listens, so the next success comes from a new process.
    void on_failure(bool refused = false);
    // A request's connection was refused or not accepted in time. The endpoint becomes unhealthy at once.
    void on_refused();

    bool healthy() const { return healthy_; }
    // At least one result has come.
    bool known() const { return known_; }
    // The process that listens now has passed a check.
    bool has_passed() const { return has_passed_; }

    // Keeps the health state and the streaks; the new limits apply from the next result.
    void configure(HealthLimits limits);

  private:
    HealthLimits limits_;
    bool healthy_ = true;
    bool known_ = false;
    bool has_passed_ = false;
    std::uint32_t successes_ = 0;  // in a row
    std::uint32_t failures_ = 0;   // in a row
};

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
