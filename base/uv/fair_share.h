// Keeps clients that send a lot of input at once from stalling a loop. This code is pure.
//
// Timers and other connections wait while the loop works on one connection's input, and a single read can
// hold thousands of requests. So that work is divided into steps: one read, one HTTP/1.1 request, or a few
// HTTP/2 requests. A connection's first step in a turn always runs, and costs nothing here. The connections
// that have further steps share kPerTurn equally, and continue in the next turn when their share is used up.
//
// The shares are equal because a common budget would go to whichever connection the loop serves first.
//
// Invariants:
//   * a connection that was refused a step is refused for the rest of that turn
//   * with 100 or more such connections, each takes only its first step, whatever the clock says
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdint>

#include "base/time.h"

namespace outrider::uv {

class FairShare {
  public:
    static constexpr Duration kPerTurn = std::chrono::milliseconds(5);

    // A step counts for this much if its start is unknown. Measuring the first step would cost every ordinary
    // request a reading of the clock.
    static constexpr Duration kUnmeasuredStep = std::chrono::microseconds(50);

    // Records the time that one connection has used in a turn.
    struct Account {
        std::uint64_t turn = UINT64_MAX;
        Duration used{};
    };

    // Charges the connection for its previous step, and returns whether it may take another in this turn.
    bool allows_step(Account& account, std::uint64_t turn, Instant now) {
        if (turn != turn_) begin_turn(turn);
        if (account.turn != turn) {
            account = {.turn = turn, .used = kUnmeasuredStep};
            ++connections_;
        } else {
            account.used += &account == last_account_ ? now - last_asked_at_ : kUnmeasuredStep;
        }
        last_account_ = &account;
        last_asked_at_ = now;

        // The number of connections is known only at the turn's end, so the previous turn predicts it.
        return account.used < kPerTurn / std::max(connections_, previous_connections_);
    }

  private:
    void begin_turn(std::uint64_t turn) {
        previous_connections_ = turn == turn_ + 1 ? connections_ : 0;
        connections_ = 0;
        turn_ = turn;
    }

    std::uint64_t turn_ = 0;

    // These count the connections that have asked for a step in this turn, and in the turn before it.
    int connections_ = 0;
    int previous_connections_ = 0;

    // This is only compared, so the account may have been destroyed.
    const Account* last_account_ = nullptr;
    Instant last_asked_at_{};
};

}  // namespace outrider::uv
