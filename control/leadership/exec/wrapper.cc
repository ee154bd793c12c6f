#include "control/leadership/exec/wrapper.h"

#include <algorithm>

namespace outrider::leadership {

namespace {
// SIGKILL is sent at least this long before the lease ends, even if the lease is short. On a busy machine, a
// killed program needs this time to exit.
constexpr Duration kKillMarginMin = std::chrono::milliseconds(50);
}  // namespace

Wrapper::Wrapper(std::uint64_t id, Duration start_timeout, Duration stop_timeout)
    : state_{.wrapper = id, .start_timeout = start_timeout, .stop_timeout = stop_timeout} {}

bool Wrapper::on_order(const WrapperOrder& order, Instant now) {
    in_flight_ = false;
    const bool runs = order.action == WrapperOrder::Action::kRun;
    const Instant lease_ends = sent_at_ + order.lease_left;
    if (state_.running) {
        if (order.token == state_.token) {
            run_.lease_ends = std::max(run_.lease_ends, lease_ends);
            run_.lease_longest = std::max(run_.lease_longest, order.lease_left);
        }
        if (!runs || order.token != state_.token)
            run_.ordered_terminate_at = std::min(run_.ordered_terminate_at, now + kTerminateDelay);
        return false;
    }

    if (order.token == 0 || order.token == state_.token) return false;
    if (!runs || state_.leaving) {
        // Record the token, so that the next report tells the sidecar that no program will run in this term.
        state_.token = order.token;
        return false;
    }

    run_ = {.lease_ends = lease_ends, .lease_longest = order.lease_left};
    // If the order arrived too late, leave its token unused, so that the next order can still start the
    // program.
    if (now >= lease_terminate_at()) return false;
    state_.token = order.token;
    state_.running = true;
    return true;
}

void Wrapper::on_no_order() {
    in_flight_ = false;
}

void Wrapper::on_probed(bool ready, bool live) {
    run_.live &= live;
    state_.ready = ready && run_.live;
}

void Wrapper::on_exited() {
    run_.exited = true;
}

void Wrapper::on_gone() {
    state_.running = false;
}

void Wrapper::leave() {
    state_.leaving = true;
}

void Wrapper::leave_at_once(Instant now) {
    leave();
    run_.stop_ends = std::min(run_.stop_ends, now);
}

std::optional<Wrapper::StopReason> Wrapper::stop_reason() const {
    if (run_.exited) return StopReason::kExited;
    if (!run_.live) return StopReason::kNotLive;
    if (now_ >= run_.ordered_terminate_at) return StopReason::kOrdered;
    if (now_ >= lease_terminate_at()) return StopReason::kLeaseEnds;
    return std::nullopt;
}

Wrapper::Effects Wrapper::step(Instant now) {
    now_ = now;
    Effects effects;
    if (state_.running) {
        if (!run_.terminated) effects.terminate = stop_reason();
        if (effects.terminate) {
            run_.terminated = true;
            run_.stop_ends = std::min(run_.stop_ends, now + state_.stop_timeout);
        }
        effects.kill = now >= kill_at();
    }

    if (finished()) {
        exit_at_ = std::min(exit_at_, now + kReportTimeout);
        effects.exit = now >= exit_at_ || (!in_flight_ && sent_ == state_);
    }

    if (!effects.exit && !in_flight_ && (sent_ != state_ || now >= sent_at_ + kReportInterval)) {
        sent_ = state_;
        effects.report = state_;
        sent_at_ = now;
        in_flight_ = true;
    }
    return effects;
}

Instant Wrapper::wake_at() const {
    // Keep every wait short, because the caller's timer may stop while the machine is suspended.
    Instant at = std::min(exit_at_, (in_flight_ ? now_ : sent_at_) + kReportInterval);
    if (state_.running && !run_.terminated)
        at = std::min({at, run_.ordered_terminate_at, lease_terminate_at()});
    if (state_.running && kill_at() > now_) at = std::min(at, kill_at());
    return at;
}

Instant Wrapper::kill_at() const {
    return std::min(lease_kill_at(), run_.stop_ends);
}

Instant Wrapper::lease_kill_at() const {
    return run_.lease_ends - std::max(run_.lease_longest / 10, kKillMarginMin);
}

// Returns when to send SIGTERM if the lease is not extended. SIGTERM cannot be undone, so it is sent as late
// as is practical. The program then survives if the sidecar stalls for a third of the lease.
Instant Wrapper::lease_terminate_at() const {
    return lease_kill_at() - std::min(run_.lease_longest * 3 / 20, state_.stop_timeout);
}

}  // namespace outrider::leadership
