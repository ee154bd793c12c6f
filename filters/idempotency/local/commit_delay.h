// Decides whether the store's thread yields to the workers before a round that will be synced. Pure: the
// caller yields and counts.
//
// Commands for the next round accumulate while one sync runs, which is best under light load. Under heavy
// load each sync also costs CPU (system calls, two thread wake-ups). The store's thread, woken by the disk,
// also preempts a worker on its core that was about to submit more commands. So after a large round the
// thread yields until no more commands arrive. If no other thread is runnable, a yield costs one system call
// and no time. (PostgreSQL's commit_delay with commit_siblings has the same purpose, but needs a tuned
// delay.)
//
// Invariants
//   * A round begins at once if the previous round was smaller than kRoundSizeMin or did not sync.
//   * A round has at most kYieldsMax yields.
//   * A yield longer than kYieldTimeMax ran unrelated work, so yielding stops for kBackoffRounds rounds.
#pragma once

#include <chrono>
#include <cstddef>

#include "base/time.h"

namespace outrider::idempotency {

class CommitDelay {
  public:
    static constexpr std::size_t kRoundSizeMin = 8;
    static constexpr int kYieldsMax = 16;
    static constexpr Duration kYieldTimeMax = std::chrono::microseconds(1000);
    static constexpr int kBackoffRounds = 64;

    // Records the end of a round. `synced` means that the round waited for the disk.
    void finished(std::size_t commands, bool synced);
    // Call before a round. If it returns true, yield and then call yielded().
    bool begins();
    // `more` commands arrived during the yield. Returns true to yield again.
    bool yielded(std::size_t more, Duration took);

  private:
    bool worthwhile_ = false;
    int yields_ = 0;   // of this round
    int backoff_ = 0;  // rounds
};

}  // namespace outrider::idempotency
