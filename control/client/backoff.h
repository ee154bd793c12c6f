// Counts consecutive failures, and computes the delay before the next attempt (base/backoff.h).
#pragma once

#include "base/backoff.h"

namespace outrider::client {

struct BackoffOptions {
    Duration first = std::chrono::milliseconds(100);
    Duration max = std::chrono::seconds(5);
};

class Backoff {
  public:
    explicit Backoff(const BackoffOptions& options) : options_(options) {}

    // Counts one more failure, and returns a random delay of at most BackoffOptions::max.
    Duration next(Random& random) { return backoff(failures_++, options_.first, options_.max, random); }

    // Call it after a success. The next delay is then the shortest one again.
    void reset() { failures_ = 0; }

  private:
    BackoffOptions options_;
    unsigned failures_ = 0;
};

}  // namespace outrider::client
