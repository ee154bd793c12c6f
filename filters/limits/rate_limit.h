// Token buckets of one word each: the generic cell rate algorithm (ITU-T I.371, Annex A, virtual scheduling).
// Pure; not thread-safe (callers lock or shard).
//
// A bucket holds up to `burst` tokens and gains `rate` tokens a second. GCRA stores only the time when the
// bucket will be full again ("theoretical arrival time", tat). A tat in the past means a full bucket.
//
// For exactness, time is counted in ticks. One token takes exactly 2^k ticks, with k chosen so that a tick is
// 2 to 4 ns. Rounding to nanoseconds would make 700,000 a second 0.03 % wrong; ticks leave an error of at
// most 2^-51. The time line lasts 292 years.
//
// Invariants
//   * In any span of t seconds a bucket allows at most burst + rate * t requests.
//   * A request that comes retry_after after a refusal is allowed, unless the bucket was used in between. One
//     ns earlier the request is refused.
//   * A refused request takes no token.
//   * A clock that goes back at most empties a bucket: no wait is longer than burst / rate.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

#include "base/time.h"

namespace outrider::policy {

struct RateDecision {
    bool allowed = false;
    std::uint64_t remaining = 0;  // whole tokens left
    Duration retry_after{0};      // 0 when `allowed`
    Duration reset{0};            // until the bucket is full
};

// The limits of a bucket. rate: tokens per second, kRateMin to kRateMax; burst: 1 to kRateBurstMax.
inline constexpr double kRateMin = 0.001;
inline constexpr double kRateMax = 1'000'000;
inline constexpr std::uint32_t kRateBurstMax = 1'000'000;

class RateScale {
  public:
    RateScale(double rate, std::uint32_t burst);

    // Converts a time to ticks, rounding down. Times before the start of the time line give 0.
    std::uint64_t ticks(Instant now) const;
    // Returns the time until the tick count reaches `ticks_then`, or 0 if it already has.
    Duration until(std::uint64_t ticks_then, Instant now) const;
    std::uint64_t token() const { return std::uint64_t{1} << token_bits_; }
    std::uint64_t burst() const { return std::uint64_t{burst_} << token_bits_; }
    unsigned token_bits() const { return token_bits_; }

  private:
    std::uint64_t ticks_per_ns_ = 0;  // times 2^64, below 2^63
    std::uint32_t burst_;
    unsigned token_bits_ = 0;
};

class RateBucket {
  public:
    RateDecision take(const RateScale& scale, Instant now);
    // A full bucket is equivalent to a new one.
    bool full(std::uint64_t now_ticks) const { return tat_ <= now_ticks; }

  private:
    std::uint64_t tat_ = 0;
};

// One bucket per key, all with one rate and burst. The table allocates at most kRateBytesPerKey * keys_max +
// 64 bytes, all at the start.
//
//   * A key is its 64-bit hash, so colliding keys share a bucket. Clients choose their keys, so the hash must
//     be keyed with a per-process secret. Otherwise an attacker could target another client's bucket or make
//     long chains.
//   * A key with a full bucket may be dropped without changing any decision. Each new key advances a clock
//     hand over kRateSweepSlots slots and drops such keys; there is no other cleanup and no timer.
//   * With keys_max keys that are not full (or not yet swept), new keys share one overflow bucket of the same
//     rate and burst. They are limited too strictly rather than not at all, and counted in overflowed().
inline constexpr std::size_t kRateSweepSlots = 8;
inline constexpr std::size_t kRateBytesPerKey = 22;

class RateTable {
  public:
    RateTable(double rate, std::uint32_t burst, std::size_t keys_max);  // keys_max: at least 1

    RateDecision take(std::uint64_t key_hash, Instant now);

    // Keys in the table, at most keys_max; some of them may be full.
    std::size_t keys() const { return keys_; }
    // Counts the requests that used the overflow bucket.
    std::uint64_t overflowed() const { return overflowed_; }
    std::size_t bytes() const { return slots_.capacity() * sizeof(Slot); }

  private:
    struct Slot {
        std::uint64_t hash = 0;  // 0 = empty
        RateBucket bucket;
    };

    std::size_t find(std::uint64_t hash) const;  // its slot, else the vacancy
    void sweep(std::uint64_t now_ticks);
    void erase(std::size_t slot);
    std::size_t next(std::size_t slot) const { return slot + 1 == slots_.size() ? 0 : slot + 1; }

    RateScale scale_;
    std::size_t keys_max_;
    std::vector<Slot> slots_;  // linear probing, load <= 3/4
    std::size_t keys_ = 0;
    std::size_t hand_ = 0;
    RateBucket overflow_;
    std::uint64_t overflowed_ = 0;
};

}  // namespace outrider::policy
