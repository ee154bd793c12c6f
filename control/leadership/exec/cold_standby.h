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
//   * no wrapper is told to run while another process is known to pass the program's health check
//
// The caller releases no lease while program_may_run(). All instants use CLOCK_BOOTTIME.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "base/time.h"
#include "control/leadership/exec/exec_protocol.h"

namespace outrider::leadership {

class ColdStandby {
  public:
    // A wrapper counts as connected this long after a report.
    static constexpr Duration kConnectedFor = std::chrono::seconds(1);
    // After its program fails, a member backs off before it campaigns. The backoff doubles with each
    // consecutive failure, within these bounds.
    static constexpr Duration kAsideMin = std::chrono::seconds(1);
    static constexpr Duration kAsideMax = std::chrono::seconds(30);
    // A program that serves this long resets the count of failures.
    static constexpr Duration kProvenAfter = std::chrono::seconds(30);
    // A program without a health check has started successfully when it has run this long.
    static constexpr Duration kStartedAfter = std::chrono::seconds(10);
    // A member may never lead again, so its failed start counts only until another member has led this long.
    static constexpr Duration kForgivenAfter = std::chrono::minutes(15);
    // A start waits at most this long for its probe, because a port forwarder may accept and never respond.
    static constexpr Duration kProbeWaitMax = std::chrono::milliseconds(500);
    // Failing checks of a starting program, and several wrappers, are normal for this long.
    static constexpr Duration kReportAfter = std::chrono::seconds(5);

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
        kStray,      // a program of an unknown lead runs
        kPortTaken,  // a process without a wrapper passes the health check
    };

    // Without `checked` the group has no route, and a program is healthy while it runs.
    ColdStandby(Duration lease, bool checked) : lease_(lease), checked_(checked) {}

    // Call it after each change of the lead, and at wake_at(). The queries describe the latest input.
    void advance(const Lead& lead, Instant now);
    WrapperOrder on_report(const WrapperReport& report, const Lead& lead, Instant now);
    // Returns true if the caller must now send one health check, in place of any earlier one, and then call
    // on_probed(). This finds a copy of the program that no wrapper runs. Only a winner probes: members on
    // one machine may share a port, so a follower could find the leader's program.
    [[nodiscard]] bool begin_probe();
    // A failed check proves no copy, because a web server in front of the program responds with 502.
    void on_probed(bool passed);
    // Takes the result of health checks that began while wants_checks() held. `reason` says why a starting
    // program fails them, and is empty while it does not listen.
    void on_health(bool healthy, Instant now, std::string reason = {});
    // Reports how long the present term of another member has lasted.
    void on_other_lead(Duration lasted);
    // Reports that the requests of a hand-over have finished, so the program may stop.
    void stop_program();
    Instant wake_at() const;

    // If this becomes false at a leader, an urgent hand-over begins.
    bool may_lead() const;
    // True if the program's wrapper got SIGTERM. A planned hand-over then begins.
    bool leaving() const { return program_ && program_->leaving; }
    // No request reaches the program while this is false.
    bool wants_checks() const {
        return program_ && program_->started && !program_->stopping && program_->ready != false;
    }
    // True once the program of this lead is healthy.
    bool serves() const { return phase() == Phase::kServing; }
    bool program_may_run() const { return program_.has_value(); }
    // These come from the program's wrapper, or else from the latest report.
    Duration start_timeout() const { return start_timeout_; }
    Duration stop_timeout() const { return stop_timeout_; }

    Phase phase() const;
    // Describes the phase in a few words, for the log and for operators.
    std::string describe() const;
    // Describes a program that does not start, keeps failing or does not end. Empty without such a problem.
    std::string problem() const;
    // Says why the program makes this member unready. Empty otherwise. An unready member may still lead.
    std::string unready_reason() const;
    // True if the starting program has failed its checks for kReportAfter.
    bool start_stalls() const;
    // True if more than one wrapper has reported for kReportAfter.
    bool several_wrappers() const;

  private:
    struct Program {
        std::uint64_t wrapper = 0;
        Token token = 0;
        Instant ordered_at{};
        Instant granted_until{};
        Instant reported_at{};
        std::optional<Instant> healthy_since{};
        std::optional<Instant> stopping{};  // since then
        std::string check_failure{};        // during the start
        Instant check_fails_since{};
        std::optional<bool> ready{};  // see WrapperReport
        bool healthy = false;
        bool start_succeeded = false;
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
    void count_wrappers(std::uint64_t wrapper);
    bool port_probed() const;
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
    bool start_failed_ = false;
    Duration aside_for_{};
    Instant aside_until_{};
    Token probed_ = 0;  // the lead during the latest probe
    Instant probed_at_{};
    bool probing_ = false;
    bool port_taken_ = false;
    Sighting latest_;  // lasts while the reporting wrapper keeps changing
    Instant changing_since_{};
};

}  // namespace outrider::leadership
