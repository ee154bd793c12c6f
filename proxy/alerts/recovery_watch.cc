#include "proxy/alerts/recovery_watch.h"

namespace outrider::proxy {

OutageState RecoveryWatch::sample(const OutcomeCounts& totals, std::uint64_t successes, Instant now) {
    constexpr std::uint64_t kSuccessesMin = 5;
    constexpr unsigned kRecoveriesMax = 2;
    constexpr Duration kCalmTime = std::chrono::minutes(5);

    std::uint64_t unserved = 0;
    for (const auto& [ending, count] : totals.endings) {
        if (suggests_outage(ending)) unserved += count;
    }
    if (unserved != unserved_) {
        if (now - unserved_at_ >= kCalmTime) recoveries_ = 0;
        unserved_ = unserved;
        unserved_at_ = now;
        state_ = OutageState::kNotOver;
    }
    if (state_ == OutageState::kNotOver && unserved != 0 && successes >= kSuccessesMin) {
        ++recoveries_;
        state_ = recoveries_ <= kRecoveriesMax ? OutageState::kOver : OutageState::kRecurring;
    }
    return state_;
}

}  // namespace outrider::proxy
