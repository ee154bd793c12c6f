#include "proxy/request/pause_policy.h"

#include <algorithm>

namespace outrider::proxy {

namespace {
constexpr Duration kSafeRequestGrace = std::chrono::seconds(1);
constexpr Duration kDownloadGrace = std::chrono::seconds(5);
constexpr Duration kTimeAfterPause = std::chrono::seconds(5);

PauseState after_release(PauseState state) {
    if (state == PauseState::kWaiting) return PauseState::kCanceled;
    return state == PauseState::kPaused ? PauseState::kResuming : state;
}

}  // namespace

std::string_view pause_state_name(PauseState state) {
    switch (state) {
        case PauseState::kWaiting:
            return "waiting";
        case PauseState::kPaused:
            return "paused";
        case PauseState::kResuming:
            return "resuming";
        case PauseState::kResumed:
            return "resumed";
        case PauseState::kCanceled:
            return "canceled";
        case PauseState::kBusy:
            return "busy";
        case PauseState::kCommandTimeout:
            return "command_timeout";
        case PauseState::kNoResponse:
            return "no_response";
    }

    return {};
}

PauseState Pause::after_deadlines(Instant now) const {
    const Instant lease_end = renewed_ + kLease;
    const Instant limit =
        state_ == PauseState::kWaiting ? std::min(began_ + timeout_ / 2, deadline_) : deadline_;
    const PauseState next = now >= lease_end && lease_end < limit ? after_release(state_) : state_;
    if (now < limit) return next;
    if (next == PauseState::kWaiting) return PauseState::kBusy;
    if (next == PauseState::kPaused) return PauseState::kCommandTimeout;
    return next == PauseState::kResuming ? PauseState::kNoResponse : next;
}

PauseState Pause::step(Instant now, PauseEvent event) {
    state_ = after_deadlines(now);
    switch (event) {
        case PauseEvent::kTick:
            break;
        case PauseEvent::kRenewed:
            renewed_ = now;
            break;
        case PauseEvent::kReleased:
            state_ = after_release(state_);
            break;
        case PauseEvent::kUnsafeEnded:
            holds_all_since_ = now;
            break;
        case PauseEvent::kEmptied:
            if (state_ == PauseState::kWaiting) state_ = PauseState::kPaused;
            break;
        case PauseEvent::kResponded:
            if (state_ == PauseState::kResuming) state_ = PauseState::kResumed;
            break;
    }

    return state_;
}

void Pause::end_by(Instant deadline) {
    deadline_ = std::min(deadline_, deadline);
}

// Returns which streams the pause ends at this time (stream_kind.h defines the kinds). Subscriptions are
// ended at once. Streamed results get a quarter of the timeout to finish. They cannot get much longer,
// because the pause fails if requests are still in flight after half of the timeout.
StreamKind Pause::streams_to_end(Instant now) const {
    return now - began_ >= timeout_ / 4 ? StreamKind::kStreamedResult : StreamKind::kSubscription;
}

// If the timeout is short, the grace periods for safe requests and for downloads are shortened, so that both
// fit into the first half of the timeout.
PauseStage Pause::stage(Instant now) const {
    const bool holds_all = holds_all_since_.has_value();
    const bool recalls = holds_all && now - *holds_all_since_ >= std::min(kSafeRequestGrace, timeout_ / 8);
    const bool early = now - began_ < std::min(kDownloadGrace, timeout_ / 4);
    return {.holds_all = holds_all,
            .recalls = recalls,
            .awaits_downloads = early || (holds_all && !recalls),
            .streams_to_end = streams_to_end(now)};
}

bool has_time_after_pause(Duration time_left, Duration timeout) {
    return time_left >= std::min(timeout / 2, kTimeAfterPause);
}

}  // namespace outrider::proxy
