// The messages with which a group's sidecars elect a leader (PaxosLease: Trencseni, Gazso, Reinhardt, 2012).
#pragma once

#include <cstdint>
#include <string>

#include "base/time.h"

namespace outrider::leadership {

// A counter x 16 + the sender's index in `members`, so no two members use the same ballot. 0 is none.
using Ballot = std::uint64_t;
inline constexpr Ballot kBallotMax = (Ballot{1} << 60) - 1;
// Rises with each new leader and stays below 2^53. 0 is none.
using Token = std::uint64_t;
inline constexpr Token kTokenMax = (Token{1} << 53) - 1;
// The highest token that an application may report. It leaves room for tokens to rise.
inline constexpr Token kReportedTokenMax = Token{1} << 52;

struct Message {
    enum class Kind : std::uint8_t { kPrepare, kPromise, kPropose, kAccept, kRelease, kRefuse, kHello };
    Kind kind{};
    // The sender. `boot` is a random number that its process drew.
    std::string group;
    std::string from;
    std::uint64_t boot = 0;
    // All members must have the same values.
    // Lists sorted names and addresses: "ledger-0=ledger-0.ledger:7946 ledger-1=...".
    std::string members;
    Duration lease{};

    Ballot ballot = 0;  // a reply echoes the request's
    // Promise and Refuse carry the highest known token. Propose carries the leader's.
    Token token = 0;
    std::uint16_t port = 0;  // Propose: the leader's guarded listener
    // Promise, Accept and Refuse echo the `boot` of the requesting process.
    std::uint64_t asked = 0;
    Ballot promised = 0;  // Refuse: the highest ballot known
    // Propose carries the IP address of the leader's guarded listener, which may be 0.0.0.0 or ::.
    std::string host{};
    // A reply carries its sender's wall clock, in milliseconds since 1970.
    Token wall = 0;
    // A request carries its sender's monotonic clock, and a reply echoes that value.
    Instant asked_at{};
    bool renews = false;  // Propose: the sender leads
};

}  // namespace outrider::leadership
