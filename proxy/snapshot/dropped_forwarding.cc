#include "proxy/snapshot/dropped_forwarding.h"

#include "base/log.h"

namespace outrider::proxy {

void DroppedForwarding::record(std::string_view listener, std::string_view peer, WallTime now) {
    if (last_second_.load(std::memory_order_relaxed) == now.unix_seconds()) return;
    const std::lock_guard lock(mutex_);
    last_second_.store(now.unix_seconds(), std::memory_order_relaxed);
    if (!peer_) {
        log_warning("listener {}: dropped X-Forwarded-For or X-Forwarded-Proto from {}. {}", listener, peer,
                    kAdvice);
    }
    peer_ = peer;
}

std::optional<std::string> DroppedForwarding::recent_peer(WallTime now) const {
    constexpr std::int64_t kRecentSeconds = 600;
    const std::lock_guard lock(mutex_);
    if (now.unix_seconds() - last_second_.load(std::memory_order_relaxed) > kRecentSeconds) return {};
    return peer_;
}

}  // namespace outrider::proxy
