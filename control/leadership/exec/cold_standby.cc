#include "control/leadership/exec/cold_standby.h"

#include <algorithm>
#include <utility>

#include "base/units.h"
#include "control/leadership/candidacy.h"

namespace outrider::leadership {
namespace {

// Raise an alert after this many failures in a row. A single crash needs no operator, because a standby takes
// over. A failed start is reported at once.
constexpr unsigned kFailuresToReport = 2;

// The alert about repeated failures expires after this time. A member that never leads again never runs its
// program, so it could not otherwise clear the alert.
constexpr Duration kFailuresReportedFor = std::chrono::minutes(5);

// How long to wait after the SIGKILL that follows the stop timeout. Only a process that is stuck in the
// kernel takes longer to exit.
constexpr Duration kKillWaitMax = std::chrono::seconds(5);

// The interval between probes while the port is in use.
constexpr Duration kProbeAgainAfter = std::chrono::seconds(1);

// If a health check fails and the wrapper has been silent for this long, report the wrapper as the cause. The
// wrapper has probably died, and its program is killed when that happens.
constexpr Duration kWrapperSuspectAfter = 5 * kReportInterval;
constexpr const char* kWrapperSilent = "its wrapper stopped reporting";

}  // namespace

void ColdStandby::advance(const OwnTerm& own_term, Instant now) {
    now_ = now;
    own_term_ = now < own_term.until ? own_term : OwnTerm{};
    if (!program_) return;

    if (program_->token != own_term_.token) stop_program();
    if (now >= gone_at()) {
        fail(kWrapperSilent);
        // fail() does nothing for a program that is already stopping. If that program failed earlier, record
        // the silent wrapper as the cause.
        if (program_->failed) failure_ = kWrapperSilent;
        end_program();
        return;
    }

    if (!program_->healthy_since) {
        if (now >= program_->ordered_at + start_timeout_)
            fail("it was not healthy within " + to_string(start_timeout_) +
                 (program_->check_failure.empty() ? "" : " (" + program_->check_failure + ")") +
                 "; if it needs more time to start, raise --start-timeout");
    } else if (serves() && now >= *program_->healthy_since + kProvenAfter) {
        failures_ = 0;
    }
}

WrapperOrder ColdStandby::on_report(const WrapperReport& report, const OwnTerm& own_term, Instant now) {
    advance(own_term, now);
    const bool own = program_ && program_->wrapper == report.wrapper;
    const bool idle = !report.running && !report.leaving;
    update_sighting(idle_, report.wrapper, idle);
    update_sighting(stray_, report.wrapper, report.running && !own);
    if (!report.leaving) count_wrappers(report.wrapper);
    // A failed start makes this member unready. Forget the failure when the wrapper shuts down cleanly,
    // because that usually means that a deploy is replacing the wrapper and will wait for this member to
    // become ready. A wrapper that crashes sends no such report, so the member stays unready if the new
    // release crashes.
    if (report.leaving && !report.running) start_failed_ = false;

    if (own) return on_own_report(report);
    if (program_) return {};

    start_timeout_ = report.start_timeout;
    stop_timeout_ = report.stop_timeout;
    if (!idle || own_term_.token == 0 || own_term_.releasing || !may_lead() || !port_probed()) return {};

    // Ignore the result of any port probe that is still in flight, because the program that starts now
    // could respond to it.
    probing_ = false;
    used_token_ = own_term_.token;
    program_ = Program{.wrapper = report.wrapper, .token = used_token_, .ordered_at = now};
    return on_own_report(report);
}

WrapperOrder ColdStandby::on_own_report(const WrapperReport& report) {
    Program& program = *program_;
    program.reported_at = now_;
    program.leaving |= report.leaving;
    // A report without the token does not show that the program has ended, because the order to run may still
    // be on its way to the wrapper.
    const bool has_order = report.token == program.token;
    if (!report.running && (has_order || report.leaving)) {
        // Renewals normally keep more than half of the lease remaining. If less than a third remains, assume
        // that the wrapper killed the program because the lease was running out. That does not count as a
        // failure of the program.
        const bool lease_ran_out = program.granted_until - now_ < lease_ / 3;
        if (!report.leaving && !lease_ran_out) fail("it exited");
        end_program();
        return {};
    }

    if (has_order) {
        program.started = true;
        program.ready = report.ready;
        if (!checked_) on_health(/*healthy=*/true, now_);
    }

    if (program.token != own_term_.token) return {};
    // The program must stop, but the wrapper has not confirmed that it got the order to start. Do not extend
    // the wrapper's lease in this case. This member then considers the program gone as soon as the wrapper
    // confirms that it will never start the program, or the wrapper's lease runs out.
    if (program.stopping && !has_order)
        return {.action = WrapperOrder::Action::kStop, .token = program.token};
    program.granted_until = std::max(program.granted_until, own_term_.until);
    return {.action = program.stopping ? WrapperOrder::Action::kStop : WrapperOrder::Action::kRun,
            .token = program.token,
            .lease_left = own_term_.until - now_};
}

void ColdStandby::update_sighting(Sighting& sighting, std::uint64_t wrapper, bool seen) const {
    if (seen) {
        sighting = {wrapper, now_ + kConnectedFor};
    } else if (sighting.wrapper == wrapper) {
        sighting = {};
    }
}

void ColdStandby::count_wrappers(std::uint64_t wrapper) {
    if (wrapper == latest_wrapper_.wrapper) return;
    if (now_ >= latest_wrapper_.until) changing_since_ = now_;
    latest_wrapper_ = {wrapper, now_ + kConnectedFor};
}

bool ColdStandby::several_wrappers() const {
    return now_ < latest_wrapper_.until && now_ >= changing_since_ + kReportAfter;
}

bool ColdStandby::begin_probe() {
    if (!checked_ || program_) return false;
    const bool won = own_term_.token != 0 && own_term_.token != probed_token_;
    const bool repeat_is_due = port_taken_ && !probing_ && now_ >= probed_at_ + kProbeAgainAfter;
    if (!won && !repeat_is_due) return false;

    probed_token_ = own_term_.token;
    probed_at_ = now_;
    probing_ = true;
    return true;
}

void ColdStandby::on_probed(bool passed) {
    if (!probing_) return;
    probing_ = false;
    port_taken_ = passed;
}

bool ColdStandby::port_probed() const {
    return !checked_ ||
           (probed_token_ == own_term_.token && (!probing_ || now_ >= probed_at_ + kProbeWaitMax));
}

void ColdStandby::on_health(bool healthy, Instant now, std::string reason) {
    now_ = now;
    if (!wants_checks()) return;
    program_->healthy = healthy;
    if (healthy && !program_->failed && (checked_ || now >= program_->ordered_at + kStartedAfter)) {
        program_->start_succeeded = true;
        start_failed_ = false;
    }

    if (!program_->healthy_since) {
        if (healthy) program_->healthy_since = now;
        if (program_->check_failure.empty()) program_->check_fails_since = now;
        program_->check_failure = std::move(reason);
    } else if (!healthy && !program_->ready.has_value()) {
        fail(now >= program_->reported_at + kWrapperSuspectAfter ? kWrapperSilent
                                                                 : "it became unhealthy or was killed");
    }
}

// Forgets this member's failed start once another member has led for long enough to show that the program
// works. A short term does not show that, because even a member whose program never becomes healthy remains
// the leader until its start timeout expires.
void ColdStandby::on_other_term(Duration lasted) {
    if (lasted >= std::max(kForgivenAfter, start_timeout_ + stop_timeout_ + lease_)) start_failed_ = false;
}

void ColdStandby::stop_program() {
    if (program_ && !program_->stopping) program_->stopping = now_;
}

void ColdStandby::fail(std::string reason) {
    if (program_->stopping) return;
    failure_ = std::move(reason);
    if (program_->failed) return;

    program_->failed = true;
    ++failures_;
    start_failed_ = !program_->start_succeeded;
}

void ColdStandby::end_program() {
    if (program_->failed) {
        ineligible_for_ = failures_ == 1 ? kIneligibleMin : std::min(2 * ineligible_for_, kIneligibleMax);
        ineligible_until_ = now_ + ineligible_for_;
    }
    program_.reset();
}

// Returns the time by which the program has certainly exited. The wrapper kills the program before the
// wrapper's lease ends. Adding the allowance for clock drift gives the killed program time to exit. The other
// members wait for the same allowance.
Instant ColdStandby::gone_at() const {
    return program_->granted_until + drift(lease_);
}

Instant ColdStandby::wake_at() const {
    Instant at = Instant::max();
    const auto consider = [&](Instant deadline) {
        if (deadline > now_) at = std::min(at, deadline);
    };
    if (program_) {
        consider(gone_at());
        consider(program_->ordered_at + start_timeout_);
    }
    for (const Instant deadline : {idle_.until, stray_.until, ineligible_until_})
        consider(deadline);
    return at;
}

bool ColdStandby::may_lead() const {
    if (program_) return !program_->failed && program_->token == own_term_.token;
    const bool token_is_used = own_term_.token != 0 && own_term_.token == used_token_;
    return !token_is_used && phase() == Phase::kStandingBy;
}

ColdStandby::Phase ColdStandby::phase() const {
    if (program_) {
        if (program_->stopping) return Phase::kStopping;
        if (program_->failed) return Phase::kFailed;
        return program_->healthy_since ? Phase::kServing : Phase::kStarting;
    }
    if (now_ < stray_.until) return Phase::kStray;
    if (port_taken_) return Phase::kPortTaken;
    if (now_ < ineligible_until_) return Phase::kIneligible;
    return now_ < idle_.until ? Phase::kStandingBy : Phase::kNoWrapper;
}

std::string ColdStandby::describe() const {
    if (program_ && now_ >= program_->reported_at + kConnectedFor)
        return "the program's wrapper is not responding; waiting for its lease to expire";
    switch (phase()) {
        case Phase::kNoWrapper:
            return "no wrapper is connected";
        case Phase::kStandingBy:
            return "a wrapper is on standby";
        case Phase::kStarting:
            return "waiting for the program to become healthy" +
                   (program_->check_failure.empty() ? "" : " (" + program_->check_failure + ")");
        case Phase::kServing:
            return "the program is running";
        case Phase::kFailed:
            return "the program failed: " + failure_;
        case Phase::kStopping:
            return program_->failed ? "stopping the program, because " + failure_ : "stopping the program";
        case Phase::kIneligible:
            return "backing off for " + to_string(ineligible_for_) + " after the program failed: " + failure_;
        case Phase::kStray:
            return "waiting for the program of an earlier leadership term to exit";
        case Phase::kPortTaken:
            return "a process that no wrapper started is responding on the program's port";
    }
    return {};
}

bool ColdStandby::start_stalls() const {
    return phase() == Phase::kStarting && !program_->check_failure.empty() &&
           now_ >= program_->check_fails_since + kReportAfter;
}

std::string ColdStandby::unready_reason() const {
    if (start_failed_) return "the program failed to start: " + failure_;
    return serves() && !(program_->healthy && wants_checks()) ? "the program is running, but failing a probe"
                                                              : "";
}

std::string ColdStandby::problem() const {
    if (program_ && program_->stopping && now_ >= *program_->stopping + stop_timeout_ + kKillWaitMax)
        return "the program has not exited after SIGKILL, so no other member can start it";
    if (start_stalls())
        return "the program is running, but failing its health check (" + program_->check_failure + ")";
    if (!program_ && now_ >= ineligible_until_ + kFailuresReportedFor) return {};
    if (failures_ < kFailuresToReport) return unready_reason();
    return "the program failed " + std::to_string(failures_) + " times in a row; most recently, " + failure_;
}

}  // namespace outrider::leadership
