// Implements token buckets of 64 bits each, by the generic cell rate algorithm (GCRA; ITU-T I.371, Annex A,
// virtual scheduling). The caller supplies the time. Nothing here is thread-safe; rate_limiter.h adds locks.
//
// A bucket holds up to `burst` tokens and gains `rate` tokens a second. GCRA stores only the time when the
// bucket will be full again, the "theoretical arrival time". If that time is past, the bucket is full.
//
// For exactness, time is counted in ticks. One token takes exactly 2^k ticks, with k chosen so that a tick is
// 2 to 4 ns. Rounding to nanoseconds would cause an error of 0.03% at 700,000 requests per second; ticks
// leave an error of at most 2^-51. The tick count covers 292 years.
//
// Invariants
//   * In any span of t seconds a bucket allows at most burst + rate * t requests.
//   * A request that comes retry_after after a refusal is allowed, unless the bucket was used in between. One
//     ns earlier the request is refused.
//   * A refused request takes no token.
//   * If the clock goes backward, the worst effect is an empty bucket: no wait is longer than burst / rate.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

#include "base/time.h"

namespace outrider::filters {

struct RateDecision {
    bool allowed = false;
    std::uint64_t remaining = 0;  // whole tokens left
    Duration retry_after{0};      // 0 when `allowed`
    Duration reset{0};            // until the bucket is full
};

// These bound the rate of a bucket, in tokens per second, and its burst.
inline constexpr double kRateMin = 0.001;
inline constexpr double kRateMax = 1'000'000;
inline constexpr std::uint32_t kRateBurstMax = 1'000'000;

// Holds a rate and a burst, and converts between time and ticks. Many buckets can share one scale.
class RateScale {
  public:
    // `rate` must be from kRateMin to kRateMax, and `burst` from 1 to kRateBurstMax.
    RateScale(double rate, std::uint32_t burst);

    // Converts a time to ticks, rounding down. Times before the start of the time line give 0.
    std::uint64_t ticks(Instant now) const;

    // Returns the time until the tick count reaches `ticks_then`, or 0 if it already has.
    Duration until(std::uint64_t ticks_then, Instant now) const;

    // These return the ticks that one token takes, and the ticks that a full bucket holds.
    std::uint64_t token() const { return std::uint64_t{1} << token_bits_; }
    std::uint64_t burst() const { return std::uint64_t{burst_} << token_bits_; }

    // Returns k, where one token takes 2^k ticks.
    unsigned token_bits() const { return token_bits_; }

  private:
    // Holds a fixed-point number with 64 fractional bits. Its value is below one half.
    std::uint64_t ticks_per_ns_ = 0;

    std::uint32_t burst_;
    unsigned token_bits_ = 0;
};

// One token bucket, which starts full.
class RateBucket {
  public:
    // Takes one token if there is one. Every call must pass the same scale.
    RateDecision take(const RateScale& scale, Instant now);

    // Returns whether the bucket is full, and therefore equivalent to a new one.
    bool full(std::uint64_t now_ticks) const { return full_at_ <= now_ticks; }

  private:
    std::uint64_t full_at_ = 0;
};

inline constexpr std::size_t kRateSweepSlots = 8;
inline constexpr std::size_t kRateBytesPerKey = 22;

// Holds one bucket for each key, all with the same rate and burst. The table grows and shrinks as new keys
// arrive, and takes at most kRateBytesPerKey * keys_max + 64 bytes.
//
//   * A key is its 64-bit hash, so colliding keys share a bucket. Clients choose their keys, so the hash must
//     be keyed with a per-process secret. Otherwise an attacker could target another client's bucket or make
//     long chains.
//   * A key with a full bucket may be dropped without changing any decision. Each new key advances a clock
//     hand over kRateSweepSlots slots and drops such keys; there is no other cleanup and no timer.
//   * While the table holds keys_max keys, new keys share one overflow bucket of the same rate and burst. So
//     their requests are limited too strictly rather than not at all.
class RateTable {
  public:
    // `keys_max` must be at least 1. RateScale gives the ranges of the other arguments.
    RateTable(double rate, std::uint32_t burst, std::size_t keys_max);

    // Takes one token from the key's bucket. A new key gets a full bucket, or uses the overflow bucket.
    RateDecision take(std::uint64_t key_hash, Instant now);

    // Counts the keys in the table, including those whose buckets are full but not yet swept.
    std::size_t keys() const { return keys_; }

    // Counts the requests that used the overflow bucket.
    std::uint64_t overflowed() const { return overflowed_; }

    std::size_t bytes() const { return slots_.capacity() * sizeof(Slot); }

  private:
    struct Slot {
        std::uint64_t hash = 0;  // 0 = empty
        RateBucket bucket;
    };

    // Returns the slot that holds `hash`, or else the empty slot where it belongs.
    std::size_t find(std::uint64_t hash) const;

    void sweep(std::uint64_t now_ticks);
    void erase(std::size_t slot);

    // Makes room for twice the keys that are in use.
    void resize(std::uint64_t now_ticks);

    std::size_t next(std::size_t slot) const { return slot + 1 == slots_.size() ? 0 : slot + 1; }

    RateScale scale_;
    std::size_t keys_max_;
    std::vector<Slot> slots_;  // linear probing, load <= 3/4
    std::size_t keys_ = 0;
    std::size_t sweep_position_ = 0;
    RateBucket overflow_;
    std::uint64_t overflowed_ = 0;
};

}  // namespace outrider::filters
