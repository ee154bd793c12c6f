// Decides for a member with standby = "cold" when its program runs, and when the member may lead. Pure.
//
// The program runs under a wrapper (exec_protocol.h), which kills it before the lease that it was granted
// ends. So a program is gone when its wrapper says so, or when that lease has expired. A silent wrapper gets
// no more lease, which bounds the wait for it.
//
// Invariants:
//   * a token goes to one wrapper process, for one program
//   * a wrapper is granted no lease beyond the member's own
//   * no wrapper is told to run while program_may_run() holds for an earlier program
//
// The caller releases no lease while program_may_run(). All instants use CLOCK_BOOTTIME.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "base/time.h"
#include "control/leadership/exec_protocol.h"

namespace outrider::leadership {

class ColdStandby {
  public:
    // A wrapper counts as connected this long after a report.
    static constexpr Duration kConnectedFor = std::chrono::seconds(1);
    // The time that a member stands aside doubles with each failure in a row, within these bounds.
    static constexpr Duration kAsideMin = std::chrono::seconds(1);
    static constexpr Duration kAsideMax = std::chrono::seconds(30);
    // A program that serves this long resets the count of failures.
    static constexpr Duration kProvenAfter = std::chrono::seconds(30);

    // The lead that this member holds.
    struct Lead {
        Token token = 0;  // 0: none
        Instant until{};
        bool releasing = false;
    };
    enum class Phase : std::uint8_t {
        kNoWrapper,
        kStandingBy,
        kStarting,
        kServing,
        kFailed,    // requests finish before the stop
        kStopping,  // or the wrapper is silent
        kAside,
        kStray,  // a program of an unknown lead runs
    };

    // Without `checked` the group has no route, and a program is healthy while it runs.
    ColdStandby(Duration lease, bool checked) : lease_(lease), checked_(checked) {}

    // Call it after each change of the lead, and at wake_at(). The queries describe the latest input.
    void advance(const Lead& lead, Instant now);
    WrapperOrder on_report(const WrapperReport& report, const Lead& lead, Instant now);
    // Takes the result of health checks that began while wants_checks() held.
    void on_health(bool healthy, Instant now);
    // Reports that the requests of a hand-over have finished, so the program may stop.
    void stop_program();
    Instant wake_at() const;

    // If this becomes false at a leader, an urgent hand-over begins.
    bool may_lead() const;
    // True if the program's wrapper got SIGTERM. A planned hand-over then begins.
    bool leaving() const { return program_ && program_->leaving; }
    bool wants_checks() const { return program_ && program_->started && !program_->stopping; }
    // True once the program of this lead is healthy.
    bool serves() const { return phase() == Phase::kServing; }
    bool program_may_run() const { return program_.has_value(); }
    // These come from the program's wrapper, or else from the latest report.
    Duration start_timeout() const { return start_timeout_; }
    Duration stop_timeout() const { return stop_timeout_; }

    Phase phase() const;
    // Describes the phase in a few words, for the log and for operators.
    std::string describe() const;
    // Describes a program that keeps failing or does not end. Empty if there is no such problem.
    std::string problem() const;

  private:
    struct Program {
        std::uint64_t wrapper = 0;
        Token token = 0;
        Instant ordered_at{};
        Instant granted_until{};
        Instant reported_at{};
        std::optional<Instant> healthy_since{};
        std::optional<Instant> stopping{};  // since then
        bool started = false;
        bool leaving = false;
        bool failed = false;
    };
    // Remembers which wrapper last sent a report of one kind, and until when that report counts.
    struct Sighting {
        std::uint64_t wrapper = 0;
        Instant until{};
    };

    WrapperOrder on_own_report(const WrapperReport& report);
    void note(Sighting& sighting, std::uint64_t wrapper, bool seen) const;
    void fail(std::string reason);
    void end_program();
    Instant gone_at() const;

    const Duration lease_;
    const bool checked_;
    Instant now_{};
    Lead lead_;
    std::optional<Program> program_;
    Token used_ = 0;  // of the latest program
    Sighting idle_;   // a wrapper that could start one
    Sighting stray_;  // a wrapper with another program
    Duration start_timeout_ = kDefaultStartTimeout;
    Duration stop_timeout_ = kDefaultStopTimeout;
    unsigned failures_ = 0;  // in a row
    std::string failure_;
    Duration aside_for_{};
    Instant aside_until_{};
};

}  // namespace outrider::leadership
