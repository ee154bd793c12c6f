// For a member with standby = "cold", decides when its program runs and when the member may lead. The program
// is the user's service, which in such a group runs only on the leader. Pure.
//
// The program runs under `outrider exec`, the wrapper (exec_protocol.h). The sidecar grants the wrapper a
// lease, and the wrapper kills the program before that lease ends. So a program is gone when its wrapper says
// so, or when that lease has expired. A silent wrapper's lease is not extended, which bounds the wait.
//
// Invariants:
//   * a token goes to one wrapper process, for one program
//   * a wrapper's lease never outlasts the member's own
//   * no wrapper is told to run while program_may_run() holds for an earlier program
//   * no wrapper is told to run while another process is known to pass the program's health check
//
// The caller must not release the group's lease while program_may_run() is true. All
// instants use CLOCK_BOOTTIME.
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
    static constexpr Duration kIneligibleMin = std::chrono::seconds(1);
    static constexpr Duration kIneligibleMax = std::chrono::seconds(30);

    // A program that serves this long resets the count of failures.
    static constexpr Duration kProvenAfter = std::chrono::seconds(30);

    // A program without a health check has started successfully when it has run this long.
    static constexpr Duration kStartedAfter = std::chrono::seconds(10);

    // A failed start makes a member unready. That member may never get another try, so it becomes ready again
    // once another member has led this long, or once its wrapper has been stopped cleanly.
    static constexpr Duration kForgivenAfter = std::chrono::minutes(15);

    // A start waits at most this long for its probe, because a port forwarder may accept and never respond.
    static constexpr Duration kProbeWaitMax = std::chrono::milliseconds(500);

    // Failing checks of a starting program, and several wrappers, are normal for this long.
    static constexpr Duration kReportAfter = std::chrono::seconds(5);

    // Describes this member's own term.
    struct OwnTerm {
        Token token = 0;         // 0: none
        Instant until{};         // the end of the lease
        bool releasing = false;  // a handover has begun
    };

    enum class Phase : std::uint8_t {
        kNoWrapper,
        kStandingBy,  // a wrapper awaits an order
        kStarting,    // not yet healthy
        kServing,
        // The program has failed, and is stopped once its requests have finished.
        kFailed,
        kStopping,    // the wrapper must stop it
        kIneligible,  // backing off after a failure
        // A wrapper runs a program that this process has not ordered for the current term.
        kStray,
        // A process without a wrapper passes the program's health check.
        kPortTaken,
    };

    // `lease` is the group's configured lease. `checked` is false if the group has no route and thus no
    // health checks. The program then counts as healthy while it runs.
    ColdStandby(Duration lease, bool checked) : lease_(lease), checked_(checked) {}

    // Call it after each change of leadership, and at wake_at(). The const functions describe the state at
    // the time of the latest input.
    void advance(const OwnTerm& own_term, Instant now);

    // Takes a wrapper's report, and returns the response. A wrapper that must run no program gets kStop.
    WrapperOrder on_report(const WrapperReport& report, const OwnTerm& own_term, Instant now);

    // Returns true if the caller must now send one health check, cancel any earlier one, and then call
    // on_probed(). This probe finds a copy of the program that no wrapper runs. Only the winner of an
    // election begins to probe: members on one machine may share a port, so a follower could find the
    // leader's program.
    [[nodiscard]] bool begin_probe();

    // Takes the probe's result. Only a passed check proves that a copy runs, because a web server in front of
    // an absent program also responds, with 502.
    void on_probed(bool passed);

    // Takes the result of health checks that began while wants_checks() was true. `reason` says why a
    // starting program fails the checks, and is empty while the program does not listen yet.
    void on_health(bool healthy, Instant now, std::string reason = {});

    // Reports how long the present term of another member has lasted.
    void on_other_term(Duration lasted);

    // Reports that the requests of a handover have finished, so the program may stop.
    void stop_program();

    // Returns when advance() is due, or Instant::max().
    Instant wake_at() const;

    // True if a wrapper could start the program, or the program of this term has not failed. If the result
    // becomes false at a leader, a handover begins.
    bool may_lead() const;

    // True if the program's wrapper got SIGTERM. A planned handover then begins.
    bool leaving() const { return program_ && program_->leaving; }

    // True while the caller should health-check the program. No request reaches the program at other times.
    bool wants_checks() const {
        return program_ && program_->started && !program_->stopping && program_->ready != false;
    }

    // True once the program of this term is healthy.
    bool serves() const { return phase() == Phase::kServing; }

    // True from the order to start a program until that program is certainly gone.
    bool program_may_run() const { return program_.has_value(); }

    // These return the timeouts of the running program's wrapper. Without a program they come from
    // the latest report.
    Duration start_timeout() const { return start_timeout_; }
    Duration stop_timeout() const { return stop_timeout_; }

    Phase phase() const;

    // Describes the phase in a few words, for the log and for operators.
    std::string describe() const;

    // Describes a program that does not start, keeps failing or does not end, for an alert. Returns an empty
    // string otherwise.
    std::string problem() const;

    // Says why the program makes this member unready, or returns an empty string. An unready member
    // may still lead.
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
        Instant granted_until{};  // end of the wrapper's lease
        Instant reported_at{};
        std::optional<Instant> healthy_since{};
        std::optional<Instant> stopping{};  // when the stop was ordered
        // Says why the starting program fails its health check.
        std::string check_failure{};
        Instant check_fails_since{};
        std::optional<bool> ready{};  // see WrapperReport
        bool healthy = false;
        bool start_succeeded = false;
        bool started = false;  // the wrapper confirmed the order
        bool leaving = false;
        bool failed = false;
    };

    // Remembers which wrapper last sent a report of one kind, and until when that report counts.
    struct Sighting {
        std::uint64_t wrapper = 0;
        Instant until{};
    };

    // Responds to the wrapper that was ordered to run program_.
    WrapperOrder on_own_report(const WrapperReport& report);
    void update_sighting(Sighting& sighting, std::uint64_t wrapper, bool seen) const;
    void count_wrappers(std::uint64_t wrapper);
    // True if a start need not wait for begin_probe()'s check: that check has ended, is overdue, or is not
    // needed.
    bool port_probed() const;
    // Marks program_ as failed, unless its stop was already ordered.
    void fail(std::string reason);
    void end_program();
    Instant gone_at() const;

    const Duration lease_;
    const bool checked_;
    Instant now_{};
    OwnTerm own_term_;
    std::optional<Program> program_;
    Token used_token_ = 0;  // of the latest program

    // Names a wrapper that could start a program.
    Sighting idle_;

    // Names a wrapper that runs a program other than program_.
    Sighting stray_;

    Duration start_timeout_ = kDefaultStartTimeout;
    Duration stop_timeout_ = kDefaultStopTimeout;

    unsigned failures_ = 0;  // in a row
    std::string failure_;
    bool start_failed_ = false;
    Duration ineligible_for_{};
    Instant ineligible_until_{};

    // These describe the latest probe, and the term in which it began.
    Token probed_token_ = 0;
    Instant probed_at_{};
    bool probing_ = false;
    bool port_taken_ = false;

    // These detect several wrappers. The sighting is renewed whenever a report comes from another wrapper
    // than the previous report.
    Sighting latest_wrapper_;
    Instant changing_since_{};
};

}  // namespace outrider::leadership
