// Judges from a log's records whether the wall clock may be ahead at startup. Such a clock makes keys look
// expired, so the store then keeps their files for a while (engine.h).
//
// A store that restarts often must still delete expired responses. So the clock is believed if the log shows
// that the store was running moments ago, and was deleting its keys on time.
#pragma once

#include <chrono>

#include "filters/idempotency/rules/record.h"

namespace outrider::idempotency {

class ClockDoubt {
  public:
    // The files are kept for this long after the start.
    static constexpr Duration kTime = std::chrono::minutes(10);

    explicit ClockDoubt(WallTime start) : start_(start) {}

    // Takes each record of the log.
    void add(const Record& record) {
        const StoredKey* const key = stored_key_of(record);
        if (key == nullptr) return;
        const Duration age = since(key->claimed);
        const Duration expired_for = since(key->expires);
        const Duration ttl = age - expired_for;
        has_recent_claim_ |= age < kTime;
        has_expired_key_ |= expired_for >= Duration{};
        has_overdue_key_ |= expired_for > ttl / kDeletionsPerTtl + kTime;
    }

    // Returns true if the key was claimed after the start, by the clock of the start.
    bool is_new(const Record& record) const {
        const StoredKey* const key = stored_key_of(record);
        return key != nullptr && since(key->claimed) <= Duration{};
    }

    WallTime start() const { return start_; }
    bool keeps_packs() const { return !has_recent_claim_ || has_overdue_key_; }
    bool keeps_log() const { return keeps_packs() && has_expired_key_; }

  private:
    // A running store deletes an expired record within this fraction of its TTL.
    static constexpr int kDeletionsPerTtl = 12;

    Duration since(WallTime time) const {
        return std::chrono::microseconds(start_.unix_micros - time.unix_micros);
    }

    WallTime start_;
    bool has_recent_claim_ = false;
    bool has_expired_key_ = false;
    bool has_overdue_key_ = false;
};

}  // namespace outrider::idempotency
