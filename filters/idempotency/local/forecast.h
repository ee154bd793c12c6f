// Says when a local store will be full, from its last quarter of an hour. Pure.
//
// The room that a store needs is the rate of bytes times their lifetime (Little's law). The time until the
// store is full comes from its net growth, so keys with short windows raise no false alarm.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>

#include "base/time.h"
#include "filters/idempotency/store.h"

namespace outrider::idempotency {

// Sums the lifetimes of all keys that were stored, and of their bytes.
struct Demand {
    double key_seconds = 0;
    double byte_seconds = 0;

    void add(std::uint64_t bytes, Duration lifetime);
};

// Describes a store's memory or disk.
struct Usage {
    std::uint64_t bytes = 0;     // of keys and responses
    std::uint64_t reserved = 0;  // for other purposes
    std::uint64_t bytes_max = 0;
    double byte_seconds = 0;  // see Demand
};

class Forecast {
  public:
    static constexpr Duration kSampleInterval = std::chrono::seconds(10);
    static constexpr Duration kHistory = std::chrono::minutes(15);

    void observe(Instant now, const Usage& usage);
    // Returns nullopt if the room suffices, and during the first kSampleInterval.
    std::optional<Shortage> shortage(Instant now, const Usage& usage) const;

  private:
    struct Sample {
        Instant at{};
        Usage usage;
    };
    std::deque<Sample> samples_;
};

}  // namespace outrider::idempotency
