#include "proxy/snapshot/recent_warning.h"

#include "base/log.h"

namespace outrider::proxy {

void RecentWarning::record(std::string_view name, std::string_view detail, WallTime now) {
    if (kind_.once_a_second && last_second_.load(std::memory_order_relaxed) == now.unix_seconds()) return;
    const std::lock_guard lock(mutex_);
    last_second_.store(now.unix_seconds(), std::memory_order_relaxed);
    if (!detail_) log_warning("{} {}: {} {}. {}", kind_.subject, name, kind_.event, detail, kind_.advice);
    detail_ = detail;
}

std::optional<std::string> RecentWarning::recent_detail(WallTime now) const {
    const std::lock_guard lock(mutex_);
    if (now.unix_seconds() - last_second_.load(std::memory_order_relaxed) > kind_.recent_seconds) return {};
    return detail_;
}

}  // namespace outrider::proxy
