// Decides what `outrider exec` does: when the program starts, gets SIGTERM and is killed. Pure.
//
// The caller calls step() after each input and at wake_at(). All instants use CLOCK_BOOTTIME.
//
// Invariants:
//   * one report at most is in flight, and the lease in its order counts from before the report was sent
//   * kill_at() is before the end of the program's lease
//   * at most one program runs, and at most one starts for each token
#pragma once

#include <cstdint>
#include <optional>

#include "control/leadership/exec/exec_protocol.h"

namespace outrider::leadership {

class Wrapper {
  public:
    // The caller cancels a report after this time. It also bounds the wait for the sidecar before an exit.
    static constexpr Duration kReportTimeout = std::chrono::seconds(1);
    // SIGTERM follows the order to stop after this time. Some programs respond first and save afterwards, and
    // do not handle SIGTERM. Without the delay json-server lost its last acknowledged writes.
    static constexpr Duration kTerminateDelay = std::chrono::milliseconds(300);

    enum class StopReason : std::uint8_t { kOrdered, kLeaseEnds, kExited, kNotLive };
    struct Effects {
        std::optional<StopReason> terminate{};  // SIGTERM, once for each program
        bool kill = false;                      // repeats until on_gone()
        std::optional<WrapperReport> report{};  // on_order() or on_no_order() follows
        bool exit = false;
    };

    Wrapper(std::uint64_t id, Duration start_timeout, Duration stop_timeout);

    // Returns true if the caller must start the program now, with the order's token.
    [[nodiscard]] bool on_order(const WrapperOrder& order, Instant now);
    void on_no_order();
    // Takes the results of the running program's probes.
    void on_probed(bool ready, bool live);
    // The program's first process has exited, but descendants remain.
    void on_exited();
    // The program and all its descendants are gone, or the program could not start.
    void on_gone();
    // Asks the sidecar for a hand-over, and ends the wrapper once the program is gone.
    void leave();
    // Like leave(), but kills the program without waiting for its requests.
    void leave_at_once(Instant now);

    Effects step(Instant now);
    // Has a meaning only after step().
    Instant wake_at() const;
    // Returns when a running program must get SIGKILL.
    Instant kill_at() const;
    // True if the lease sets kill_at(), and not the stop timeout.
    bool lease_ends_first() const { return lease_kill_at() < run_.stop_ends; }
    bool leaving() const { return state_.leaving; }

  private:
    // Holds what the wrapper knows of the program that runs.
    struct Run {
        Instant lease_ends{};
        // The wrapper is not told the configured lease, so its margins follow the longest that it has seen.
        Duration lease_longest{};
        Instant ordered_terminate_at = Instant::max();
        bool exited = false;
        bool live = true;
        bool terminated = false;
        Instant stop_ends = Instant::max();
    };

    Instant lease_kill_at() const;
    Instant lease_terminate_at() const;
    std::optional<StopReason> stop_reason() const;
    bool finished() const { return state_.leaving && !state_.running; }

    WrapperReport state_;
    Run run_;
    WrapperReport sent_;
    Instant sent_at_{};
    bool in_flight_ = false;
    Instant exit_at_ = Instant::max();
    Instant now_{};  // of the latest step
};

}  // namespace outrider::leadership
