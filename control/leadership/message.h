// The messages with which the sidecars of a group agree on a leader (PaxosLease: Trencseni, Gazso, Reinhardt, 2012).
#pragma once

#include <cstdint>
#include <string>

#include "base/time.h"

namespace outrider::leadership {

// A counter x 16 + the sender's place in `members`: no two members use the same ballot. 0 is none.
using Ballot = std::uint64_t;
inline constexpr Ballot kBallotMost = (Ballot{1} << 60) - 1;
// Rises with each new leader and stays below 2^53. 0 is none.
using Token = std::uint64_t;
inline constexpr Token kTokenMost = (Token{1} << 53) - 1;
// The highest token that an application may tell. It leaves room for tokens to rise.
inline constexpr Token kToldTokenMost = Token{1} << 52;

struct Message {
    enum class Kind : std::uint8_t { kPrepare, kPromise, kPropose, kAccept, kRelease, kRefuse, kHello };
    Kind kind{};
    // The sender. `boot` is a random number that its process drew.
    std::string group;
    std::string from;
    std::uint64_t boot = 0;
    // All members must have the same values.
    std::string members;  // sorted names and addresses, "ledger-0=ledger-0.ledger:7946 ledger-1=..."
    Duration lease{};

    Ballot ballot = 0;        // of the question, also in an answer
    Token token = 0;          // Promise, Refuse: the highest one known. Propose: the leader's
    std::uint16_t port = 0;   // Propose: the leader's guarded listener
    std::uint64_t asked = 0;  // Promise, Accept, Refuse: the `boot` of the process that is answered
    Ballot promised = 0;      // Refuse: the highest ballot known
};

}  // namespace outrider::leadership
