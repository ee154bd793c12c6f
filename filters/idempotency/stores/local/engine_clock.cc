// Recovers the keys of a log store that has started with its wall clock ahead (engine.h).
#include "base/log.h"
#include "filters/idempotency/stores/local/engine.h"

namespace outrider::idempotency {
namespace {

// Reading the log again delays requests, so a smaller step is not worth it.
constexpr Duration kRecoveredStepMin = std::chrono::seconds(10);

// A log can be trimmed only from its start, so keeping its old segments also keeps all newer ones. A restart
// must be able to read them all.
constexpr std::uint64_t kKeptGrowthSegments = 8;

}  // namespace

bool LocalEngine::keeps_log() const {
    return startup_ && rounds_->clock_doubt().keeps_log() &&
           log_->disk_bytes() <= startup_->log_bytes + kKeptGrowthSegments * segment_bytes_;
}

void LocalEngine::follow_startup_clock() {
    if (!startup_) return;
    const ClockAnchor now{.instant = env_.clock(), .wall = env_.wall()};
    if (now.instant >= started_ + ClockDoubt::kTime) {
        startup_.reset();
        return;
    }

    const Duration ahead =
        now.instant - started_ -
        std::chrono::microseconds(now.wall.unix_micros - rounds_->clock_doubt().start().unix_micros);
    if (ahead < startup_->ahead + kRecoveredStepMin) return;
    archive_->set_back(ahead);
    if (log_->failed() || !restore_from_log(now)) return;
    startup_->ahead = ahead;
}

bool LocalEngine::restore_from_log(const ClockAnchor& now) {
    IdempotencyTable found({.bytes_max = settings_.max_memory}, now, env_.secret);
    const bool read = log_->read_again([&](std::string_view bytes, std::uint64_t position) -> Result<void> {
        const Result<Record> record = decode_record(bytes);
        if (!record) return record.error();
        // The times of a key that was claimed since the start are ahead too. The table has that key with its
        // true age, or has rightly expired it.
        const bool is_new = rounds_->clock_doubt().is_new(*record);
        // A mere claim may have been released, and must not hide the key that it has replaced.
        if (is_new && std::holds_alternative<InFlightRecord>(*record)) return {};
        found.recover(is_new ? ForgottenRecord{key_of(*record)} : *record, position, now.instant);
        return {};
    });
    if (!read) return false;

    // A failed write is retried later, so the results of commit() are ignored.
    rounds_->set_wall(now.instant, now.wall);
    rounds_->begin(now.instant);
    found.visit_oldest([&](const Digest& key, const KeyState& state) {
        const auto archived = archive_->find(key, now.instant);
        const bool is_archived = archived && !archived->empty() && !archived->front().state.rejected;
        if (!is_archived || needs_review(state)) rounds_->restore(key, state);
        if (rounds_->full()) static_cast<void>(commit());
        return true;
    });
    static_cast<void>(commit());
    log_warning("store {}: the clock was set back after startup, so the keys' expiry was computed again",
                settings_.name);
    return true;
}

}  // namespace outrider::idempotency
