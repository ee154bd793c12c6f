// Detects that a shared store has been emptied or replaced. Any thread may use it.
#pragma once

#include <mutex>
#include <optional>
#include <string>
#include <utility>

#include "filters/idempotency/stores/store.h"

namespace outrider::idempotency {

class IdentityWatch {
  public:
    // `store` is the name for the log.
    explicit IdentityWatch(std::string store) : store_(std::move(store)) {}

    // Takes what the server has just reported, and logs a change. The first identity is no change.
    void observe(StoreIdentity identity, Instant now);

    // Sets the identity of `status`, and adds to its damage if the last change is less than `ttl` ago.
    void describe(StoreStatus& status, Duration ttl, Instant now) const;

  private:
    const std::string store_;
    mutable std::mutex mutex_;
    StoreIdentity identity_;
    std::optional<Instant> changed_at_;
    std::string change_;
};

}  // namespace outrider::idempotency
