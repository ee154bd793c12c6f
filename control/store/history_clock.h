// Decides when the cluster compacts its history automatically, and up to which revision. Without compaction a
// few frequently written keys fill the store.
//
// Every member samples the newest revision over time, so that a new leader has the samples too. Only the
// leader calls due() and proposes the compaction. A restarted member has no samples, so it keeps more history
// than necessary.
//
// Invariants
//   * History within its bound is kept for `keep`, plus at most a tenth.
//   * The bound is the size of the newest values, and at least 64 MiB. History is in memory, but a client
//     that reads a large store needs a long history to watch from that read's revision.
//   * The bound is at most half of the space that the newest values leave free. So history alone never fills
//     the store while compaction keeps up with the writers.
//   * History above its bound is cut to half the bound, so that a slightly lagging watcher can continue.
#pragma once

#include <algorithm>
#include <cstdint>
#include <deque>
#include <optional>

#include "base/time.h"
#include "control/store/types.h"

namespace outrider::store {

class HistoryClock {
  public:
    static constexpr std::uint64_t kSmallStoreHistoryBytes = std::uint64_t{64} << 20;
    static constexpr int kSamples = 10;  // per `keep`
    // The command may be lost with its leader.
    static constexpr Duration kRetryAfter = std::chrono::seconds(1);

    struct Usage {
        Revision revision;
        Revision compacted;
        std::uint64_t bytes = 0;          // Store::bytes()
        std::uint64_t history_bytes = 0;  // Store::history_bytes()
    };

    HistoryClock(Duration keep, std::uint64_t store_bytes_max)
        : keep_(keep), store_bytes_max_(store_bytes_max) {}

    void note(Instant now, Revision newest) {
        if (samples_.empty() || now - samples_.back().at >= keep_ / kSamples)
            samples_.push_back({now, newest});
        while (samples_.size() > 1 && now - samples_[1].at >= keep_)
            samples_.pop_front();
    }

    // Returns the revision to compact at, if a compaction is due. Do not call this while the store is
    // collecting, because the uncollected bytes would count as history again.
    std::optional<Revision> due(Instant now, const Usage& usage) {
        if (usage.compacted < asked_ && now < ask_again_at_) return std::nullopt;
        const Revision target = std::max(by_age(now), by_size(usage));
        if (target <= usage.compacted) return std::nullopt;
        asked_ = target;
        ask_again_at_ = now + kRetryAfter;
        return target;
    }

  private:
    struct Sample {
        Instant at;
        Revision newest;
    };

    Revision by_age(Instant now) const {
        const bool old = !samples_.empty() && now - samples_.front().at >= keep_;
        return old ? samples_.front().newest : Revision{};
    }
    // Assumes that all revisions have the same size. The next compaction corrects any error.
    Revision by_size(const Usage& usage) const {
        const std::uint64_t newest_bytes = usage.bytes - usage.history_bytes;
        const std::uint64_t free = store_bytes_max_ - std::min(newest_bytes, store_bytes_max_);
        const std::uint64_t bound = std::min(free / 2, std::max(kSmallStoreHistoryBytes, newest_bytes));
        if (usage.history_bytes <= bound) return {};
        const double kept = static_cast<double>(bound) / 2 / static_cast<double>(usage.history_bytes);
        const auto revisions = static_cast<double>(usage.revision.value - usage.compacted.value);
        return {usage.revision.value - static_cast<std::int64_t>(revisions * kept)};
    }

    const Duration keep_;
    const std::uint64_t store_bytes_max_;
    std::deque<Sample> samples_;
    Revision asked_;
    Instant ask_again_at_{};
};

}  // namespace outrider::store
