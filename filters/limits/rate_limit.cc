#include "filters/limits/rate_limit.h"

#include <algorithm>
#include <cmath>
#include <utility>

#include "base/check.h"
#include "base/random.h"

namespace outrider::filters {
namespace {

__extension__ using Wide = unsigned __int128;

constexpr double kNanosPerSecond = 1e9;

std::uint64_t nanos(Instant now) {
    return static_cast<std::uint64_t>(std::max<Duration::rep>(0, now.time_since_epoch().count()));
}

// A table shrinks once it has this many slots for each key, beyond those of a small table.
constexpr std::size_t kSparseFactor = 8;
constexpr std::size_t kSmallSlots = 32;

// At least one slot stays empty, so that each search ends.
std::size_t slots_for(std::size_t keys) {
    return keys + keys / 3 + 1;
}

}  // namespace

RateScale::RateScale(double rate, std::uint32_t burst) : burst_(burst) {
    require(rate >= kRateMin && rate <= kRateMax, "a rate is from kRateMin to kRateMax");
    require(burst > 0, "a burst is at least 1");
    require(burst <= kRateBurstMax, "a burst is at most kRateBurstMax");

    while (std::ldexp(rate, static_cast<int>(token_bits_) + 1) <= kNanosPerSecond / 2) {
        ++token_bits_;
    }

    // A second now has between 2^27 and 2^29 ticks. Keep 24 fractional bits of that number. The result fits
    // in 53 bits, the precision of a double, so converting it to an integer loses at most the last bit of
    // `rate`.
    const auto ticks_per_second =
        static_cast<std::uint64_t>(std::ldexp(rate, static_cast<int>(token_bits_) + 24));
    const Wide ratio = (static_cast<Wide>(ticks_per_second) << 40) / 1'000'000'000;

    // Round the ratio up, and add enough to make up for that lost bit. Otherwise, a token could arrive one
    // tick late at a rate such as 0.3, which a double cannot represent exactly.
    ticks_per_ns_ = static_cast<std::uint64_t>(ratio + (ratio >> 52) + 1);
}

std::uint64_t RateScale::ticks(Instant now) const {
    return scale64(nanos(now), ticks_per_ns_);
}

Duration RateScale::until(std::uint64_t ticks_then, Instant now) const {
    const Wide scaled = static_cast<Wide>(ticks_then) << 64;
    const auto then = static_cast<std::uint64_t>((scaled + ticks_per_ns_ - 1) / ticks_per_ns_);
    const std::uint64_t start = nanos(now);
    return Duration(then > start ? static_cast<Duration::rep>(then - start) : 0);
}

RateDecision RateBucket::take(const RateScale& scale, Instant now) {
    const std::uint64_t ticks = scale.ticks(now);
    // full_at_ can exceed ticks + burst() only if the clock went backward.
    const std::uint64_t full_at = std::clamp(full_at_, ticks, ticks + scale.burst());

    RateDecision decision;
    decision.allowed = full_at + scale.token() <= ticks + scale.burst();
    full_at_ = decision.allowed ? full_at + scale.token() : full_at;
    decision.remaining = (ticks + scale.burst() - full_at_) >> scale.token_bits();
    decision.reset = scale.until(full_at_, now);
    if (!decision.allowed) decision.retry_after = scale.until(full_at_ + scale.token() - scale.burst(), now);
    return decision;
}

RateTable::RateTable(double rate, std::uint32_t burst, std::size_t keys_max)
    : scale_(rate, burst), keys_max_(keys_max) {
    require(keys_max > 0, "a table of rates has capacity for a key");
    static_assert(sizeof(Slot) * 4 / 3 <= kRateBytesPerKey);
    slots_.resize(slots_for(1));
}

RateDecision RateTable::take(std::uint64_t key_hash, Instant now) {
    // The hash 0 marks an empty slot.
    if (key_hash == 0) key_hash = 1;
    std::size_t slot = find(key_hash);
    if (slots_[slot].hash == 0) {
        sweep(scale_.ticks(now));
        if (keys_ == keys_max_) {
            ++overflowed_;
            return overflow_.take(scale_, now);
        }
        const bool is_sparse = slots_.size() > kSmallSlots + kSparseFactor * keys_;
        if (is_sparse || slots_.size() < slots_for(keys_ + 1)) resize(scale_.ticks(now));
        slot = find(key_hash);  // slots may have moved
        slots_[slot] = Slot{.hash = key_hash, .bucket = {}};
        ++keys_;
    }
    return slots_[slot].bucket.take(scale_, now);
}

std::size_t RateTable::find(std::uint64_t hash) const {
    std::size_t slot = scale64(hash, slots_.size());
    while (slots_[slot].hash != 0 && slots_[slot].hash != hash) {
        slot = next(slot);
    }
    return slot;
}

// Full buckets are dropped first. The sweep leaves them in one part of the table, so they would form one long
// chain in a smaller table.
void RateTable::resize(std::uint64_t now_ticks) {
    std::vector<Slot> kept = std::move(slots_);
    std::erase_if(kept, [&](const Slot& slot) { return slot.hash == 0 || slot.bucket.full(now_ticks); });
    keys_ = kept.size();
    slots_ = std::vector<Slot>(slots_for(std::min(2 * keys_ + 1, keys_max_)));
    sweep_position_ = 0;
    for (const Slot& slot : kept)
        slots_[find(slot.hash)] = slot;
}

void RateTable::sweep(std::uint64_t now_ticks) {
    for (std::size_t i = 0; i < kRateSweepSlots; ++i) {
        if (slots_[sweep_position_].hash != 0 && slots_[sweep_position_].bucket.full(now_ticks)) {
            erase(sweep_position_);  // recheck the shifted-in slot
        } else {
            sweep_position_ = next(sweep_position_);
        }
    }
}

// Deletes by shifting later entries back into the hole. An entry never moves before its home slot, which is
// the slot that its hash selects (Knuth, TAOCP volume 3, section 6.4, algorithm R). This leaves no
// tombstones, so lookups do not slow down over time.
void RateTable::erase(std::size_t slot) {
    --keys_;
    std::size_t hole = slot;
    for (std::size_t i = next(hole); slots_[i].hash != 0; i = next(i)) {
        const std::size_t home = scale64(slots_[i].hash, slots_.size());
        const bool stays = hole < i ? (hole < home && home <= i) : (hole < home || home <= i);
        if (stays) continue;
        slots_[hole] = slots_[i];
        hole = i;
    }
    slots_[hole] = Slot{};
}

}  // namespace outrider::filters
