#include "control/leadership/freshness.h"

#include <algorithm>

namespace outrider::leadership {
namespace {
constexpr std::size_t kSamplesMax = 16;  // four polls per max_staleness
}

void Freshness::on_leader(Position last, Instant asked) {
    newest_ = std::max(newest_, last);
    // Store the highest position seen rather than `last`. After a change of leader, the new leader's service
    // may not have applied all of the former leader's writes yet.
    samples_.push_back({asked, newest_});
    while (samples_.size() > kSamplesMax || asked - samples_.front().asked > max_staleness_)
        samples_.pop_front();
}

void Freshness::on_applied(Position applied, Instant now) {
    newest_ = std::max(newest_, applied);
    applied_ = applied;
    applied_at_ = now;
}

std::optional<Position> Freshness::min_position(Instant now) const {
    // Use the oldest sample within max_staleness, because it requires the lowest position.
    const auto sample = std::find_if(samples_.begin(), samples_.end(),
                                     [&](const Sample& one) { return now - one.asked <= max_staleness_; });
    if (sample == samples_.end()) return {};
    // Refuse the read if the local replica has recently reported a position below the required one. Ignore an
    // older report, because the replica may have caught up since then.
    const bool behind = applied_ < sample->last && now - applied_at_ < max_staleness_ / 4;
    return behind ? std::nullopt : std::optional(sample->last);
}

}  // namespace outrider::leadership
