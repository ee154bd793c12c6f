#include "proxy/snapshot/keyless_requests.h"

#include <cstdint>

#include "base/log.h"

namespace outrider::proxy {

void KeylessRequests::record(std::string_view route, std::string_view reason, WallTime now) {
    const std::lock_guard lock(mutex_);
    if (!reason_) {
        log_warning("route {}: the application accepted a request that has no key: {}. {}", route, reason,
                    kAdvice);
    }
    reason_ = reason;
    last_ = now;
}

std::optional<std::string> KeylessRequests::recent_reason(WallTime now) const {
    constexpr std::int64_t kRecentSeconds = 3600;
    const std::lock_guard lock(mutex_);
    if (now.unix_seconds() - last_.unix_seconds() > kRecentSeconds) return {};
    return reason_;
}

}  // namespace outrider::proxy
