#include "proxy/server/idle_evictions.h"

#include "base/log.h"

namespace outrider::proxy {
namespace {

struct IdleEvictionText {
    const char* label;
    const char* cause;
    const char* limit;
};

// The rows are in the order of IdleEvictions::Reason.
constexpr std::array<IdleEvictionText, IdleEvictions::kReasons> kIdleEvictionTexts{{
    {"connections", "the connection limit was reached", "runtime.max_connections and the open file limit"},
    {"descriptors", "file descriptors are running out", "the open file limit"},
    {"memory", "the memory budget is nearly full", "the memory limit"},
}};

}  // namespace

void IdleEvictions::record(Reason reason, Instant now) {
    const auto index = static_cast<std::size_t>(reason);
    counts_[index].fetch_add(1, std::memory_order_relaxed);

    const IdleEvictionText& text = kIdleEvictionTexts[index];
    if (!throttle_.allows(now, text.label)) return;
    log_warning(
        "closing idle client connections before their idle_timeout because {}; to keep them open, raise {}",
        text.cause, text.limit);
}

void IdleEvictions::collect(Samples& samples) const {
    for (std::size_t i = 0; i < kReasons; ++i) {
        samples.counter(
            "idle_connections_evicted_total",
            "Idle client connections closed before their idle_timeout, by the resource that ran out.",
            static_cast<double>(counts_[i].load(std::memory_order_relaxed)),
            {{"reason", kIdleEvictionTexts[i].label}});
    }
}

}  // namespace outrider::proxy
