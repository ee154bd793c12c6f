#include "base/http2/ping_monitor.h"

#include <algorithm>

namespace outrider::http2 {

void PingMonitor::set_suspect(bool is_suspect, Instant now) {
    if (is_suspect != suspect()) suspect_since_ = is_suspect ? std::optional(now) : std::nullopt;
}

PingMonitor::Step PingMonitor::check(Instant now, Instant last_read, bool acked) {
    if (!suspect_since_) return {};
    if (pinged_at_ && !acked) {
        // The acknowledgment may be queued behind other bytes, so each read extends the wait.
        const Instant deadline = std::max({*pinged_at_, *suspect_since_, last_read}) + kAckWait;
        return now >= deadline ? Step{.frozen = true} : Step{.next = deadline};
    }

    const Instant strike_free_at = pinged_since_response_ ? *pinged_at_ + kWithoutStrike : now;

    // A PING before `strike_free_at` counts toward a gRPC server's "too_many_pings" limit, which
    // ping_monitor.h calls a strike. Risk one strike, but only if the server became suspect after the last
    // PING.
    const bool may_strike = pinged_since_response_ && !has_strike_ && *suspect_since_ > *pinged_at_;
    const Instant due = std::max(last_read + kQuiet, may_strike ? now : strike_free_at);
    if (now < due) return {.next = due};
    if (now < strike_free_at) has_strike_ = true;
    pinged_at_ = now;
    pinged_since_response_ = true;
    return {.ping = true, .next = now + kAckWait};
}

}  // namespace outrider::http2
