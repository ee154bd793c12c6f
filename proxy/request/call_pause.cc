// Holds, recalls (interrupts in order to resend) and resumes a call during `outrider pause`. pause_policy.h
// defines the stages and their terms.
#include "proxy/request/call.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

namespace {
// After a pause, the held requests start a few at a time. Each may wait this long for its turn, even if the
// cluster's `hold` is shorter.
constexpr Duration kHoldAfterPauseMin = std::chrono::seconds(5);

// Recalled requests are spread over this time, so that they do not overflow an accept queue.
constexpr Duration kRecalledSpread = std::chrono::milliseconds(500);
}  // namespace

// A pause does not hold a call whose hooks (call_hooks.h) set their own limit for waiting. For example, a
// read on a follower goes to the leader instead of waiting for the pause to end.
bool Call::obeys_pause() const {
    return !(hooks_ && hooks_->hold_until());
}

bool Call::is_download() const {
    const bool event_result =
        response_ == Response::kEventStream && stream_kind() == StreamKind::kStreamedResult;
    return attempt_.active() && is_safe() && (response_ == Response::kPlain || event_result);
}

bool Call::on_pause_stage(const PauseStage& stage) {
    if (!attempt_.active()) return false;
    if (is_download()) return stage.awaits_downloads;

    const StreamKind kind = stream_kind();
    const bool safe = is_safe();

    // A safe request with a streamed result, such as a gRPC stream, gets as much time to finish as a download
    // does. After that time, the stream is ended, because it may be an endless watch that would keep the
    // service from exiting.
    const bool safe_stream = safe && kind == StreamKind::kStreamedResult;
    if (safe_stream && stage.awaits_downloads) return true;
    if (safe && !stage.holds_all) return false;
    if (safe && !stage.recalls && kind != StreamKind::kSubscription) return true;
    if (safe_stream || kind <= stage.streams_to_end) {
        end_stream();
    } else if (safe && !responded() && request_->body.replayable() && !request_->head().upgrade) {
        recall();
    }

    return attempt_.active();
}

// A recalled request does not count against max_pending. Otherwise, a large number of long polls would cause
// all new requests to be rejected.
void Call::recall() {
    debug("interrupted by a pause; will be sent again");
    attempt_.cancel(AttemptOutcome::kCanceled, /*failed=*/false);
    --history_.attempts;  // not counted as a retry
    if (!obeys_pause()) {
        begin_attempt();
        return;
    }
    wait_ = Wait::kRecalled;
    request_->waits_for = WaitsFor::kPause;
    sink().on_progress(Progress::kWaiting);
}

// Resends a recalled request only after the other held requests have left the queue. After a pause, the queue
// releases further requests as earlier ones get responses. Recalled requests are often long polls, whose slow
// responses would stall the queue.
void Call::resend_recalled_soon() {
    worker_.loop().schedule(recall_timer_, uniform(kRecalledSpread / 10, kRecalledSpread, worker_.random()));
}

void Call::resend_recalled() {
    if (cluster_->waiting() != 0 && within_hold()) {
        resend_recalled_soon();
    } else {
        on_may_start();
    }
}

// The `hold` time restarts, because the service's health checks were suspended during the pause.
void Call::on_pause_ended() {
    const bool held = wait_ == Wait::kQueue || wait_ == Wait::kPause || wait_ == Wait::kRecalled;
    if (!held || !obeys_pause()) return;
    if (cluster_->pause() == ClusterPause::kRefusing) {
        fail(Failure::kPausedTooLong);
        return;
    }

    was_paused_ = true;
    const Duration time = std::max(hold(), kHoldAfterPauseMin);
    held_until_ = worker_.loop().now() + time;
    if (wait_ == Wait::kRecalled) {
        resend_recalled_soon();
        return;
    }

    const bool outside_queue = wait_ == Wait::kPause;
    wait_ = Wait::kQueue;
    if (outside_queue) cluster_->wait_reserved(*this);
    worker_.loop().schedule(hold_deadline_, time);
}

bool Call::too_late_after_pause() const {
    const std::optional<Duration> left = request_->time_left(worker_.loop().now());
    return request_->owns_key() && !request_->sent && left &&
           !has_time_after_pause(*left, *request_->context.time_left);
}

}  // namespace outrider::proxy
