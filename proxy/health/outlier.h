// Outlier detection for ONE cluster: ejects endpoints for a while after requests to them failed. Pure: the
// caller counts consecutive failures, reports when a count reaches threshold(), and arms a timer for
// next_return(). The process has one object, which is not thread-safe (callers lock).
//
// Invariants
//   * At most max_ejected() endpoints are ejected at once: floor(max_ejected_percent * n / 100), but at least
//     one with several endpoints and a percentage above 0. A sole endpoint is never ejected. When the set or
//     the limit shrinks, the ejections that end first are due at once, and next_return() is in the past. So a
//     caller with a new set adds before it removes.
//   * The k-th consecutive ejection lasts min(2^(k-1), kOutlierEjectionsMax) * ejection. Each whole
//     `ejection` period in the cluster takes one step off again; a refused ejection restarts that period.
//   * A returning endpoint is on probation: threshold() is 1 until a success. So an endpoint that is still
//     broken does not fail another consecutive_failures requests.
//   * Responses that arrive while an endpoint is ejected (requests that were in flight) change nothing.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <vector>

#include "base/time.h"

namespace outrider::policy {

inline constexpr std::uint32_t kOutlierEjectionsMax = 10;  // times `ejection`

struct OutlierLimits {
    std::uint32_t consecutive_failures = 5;        // at least 1
    Duration ejection = std::chrono::seconds(30);  // the first; above 0
    std::uint32_t max_ejected_percent = 50;        // 0 (never eject) to 100
};

// Handles are small and dense, to index arrays. They are reused after remove().
enum class OutlierHandle : std::uint32_t {};

class OutlierPolicy {
  public:
    explicit OutlierPolicy(OutlierLimits limits);

    OutlierHandle add();
    // Removes an endpoint, ejected or not; the handle is invalid from here on.
    void remove(OutlierHandle handle);

    // Returns the number of consecutive failures at which to call on_failure_streak().
    std::uint32_t threshold(OutlierHandle handle) const;

    // Reports threshold() consecutive failures. Returns true if that ejects the endpoint, and false if the
    // cap forbids the ejection or the endpoint is already ejected.
    bool on_failure_streak(OutlierHandle handle, Instant now);
    void on_success(OutlierHandle handle);

    // Returns when return_due() has work, perhaps in the past, or nullopt while no endpoint is ejected.
    std::optional<Instant> next_return() const;
    // Unejects the endpoints whose time is up, puts them on probation, and returns them.
    std::vector<OutlierHandle> return_due(Instant now);
    // Ends the ejection of one endpoint before its time, because no other endpoint is usable.
    void return_early(OutlierHandle handle, Instant now);

    // Counts the endpoint's ejections since add().
    std::uint64_t times_ejected(OutlierHandle handle) const;

    std::size_t max_ejected() const;

    // Current ejections keep their end time.
    void configure(OutlierLimits limits);

  private:
    struct Endpoint {
        bool used = false;
        bool ejected = false;
        bool probation = false;
        std::uint32_t level = 0;  // next ejection lasts 2^level
        Instant until{};          // ejected only
        Instant healthy_since{};  // start of the level's decay
        std::uint64_t times = 0;
    };

    void uneject(Endpoint& endpoint, Instant now);
    Endpoint& at(OutlierHandle handle);
    const Endpoint& at(OutlierHandle handle) const;
    void decay_level(Endpoint& endpoint, Instant now) const;
    void release_excess();

    OutlierLimits limits_;
    std::vector<Endpoint> endpoints_;
    std::vector<std::uint32_t> free_;
    std::size_t size_ = 0;
    std::size_t ejected_ = 0;
};

// The panic threshold: true when usable / total < panic_percent / 100, and never with 0 per cent. The caller
// then uses all endpoints, since the checks are probably wrong or the few usable endpoints would be crushed.
bool panic(std::size_t usable, std::size_t total, std::uint32_t panic_percent);

}  // namespace outrider::policy
