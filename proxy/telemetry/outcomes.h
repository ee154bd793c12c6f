// Counts one worker's requests, and their failures by status and origin. Canary analysis compares these
// numbers.
//
// The worker writes, and the main thread reads. Only a failure takes the lock.
#pragma once

#include <cstdint>
#include <map>
#include <mutex>
#include <string_view>
#include <utility>

#include "base/metrics.h"

namespace outrider::proxy {

class Outcomes {
  public:
    // Pairs a status (0 when the client left first) with the name of outrider's own error (empty for the
    // application's response). The names are literals, which bounds the table.
    using Kind = std::pair<int, std::string_view>;

    void add_request() { requests_.add(); }
    void add_failure(Kind kind) {
        const std::lock_guard lock(mutex_);
        ++failures_[kind];
    }

    std::uint64_t requests() const { return requests_.value(); }
    std::map<Kind, std::uint64_t> failures() const {
        const std::lock_guard lock(mutex_);
        return failures_;
    }

  private:
    Counter requests_;
    mutable std::mutex mutex_;
    std::map<Kind, std::uint64_t> failures_;
};

}  // namespace outrider::proxy
