// Picks the quorum member for the next attempt. Pure: the caller supplies time and randomness.
//
// Every member accepts every request, so a client stays with one member until that member fails. The
// connection stays warm, and reads do not go back in time. The first member is random, to spread clients. A
// failed endpoint goes into backoff (backoff.h).
//
// Invariants
//   * pick() returns an endpoint outside `tried`, unless all were tried.
//   * Among those candidates, pick() returns one in backoff only if all are. It then takes the backoff that
//     ends first, and the caller waits until `not_before`.
//   * Failures during a backoff are not counted: a hundred requests on one broken connection are one failure.
#pragma once

#include <bitset>
#include <cstddef>
#include <vector>

#include "control/client/backoff.h"

namespace outrider::client {

inline constexpr std::size_t kEndpointsMax = 64;
using EndpointSet = std::bitset<kEndpointsMax>;

class EndpointPicker {
  public:
    struct Pick {
        std::size_t index = 0;
        Instant not_before{};  // if past: at once
    };

    // `count` is 1 to kEndpointsMax.
    EndpointPicker(std::size_t count, const BackoffOptions& backoff, std::uint64_t seed);

    Pick pick(Instant now, const EndpointSet& tried = {});
    void succeeded(std::size_t index);
    void failed(std::size_t index, Instant now);

    std::size_t size() const { return endpoints_.size(); }
    bool in_backoff(std::size_t index, Instant now) const { return endpoints_[index].not_before > now; }
    Random& random() { return random_; }

  private:
    struct Endpoint {
        Backoff backoff;
        Instant not_before{};
    };

    Random random_;
    std::vector<Endpoint> endpoints_;
    std::size_t current_ = 0;
};

}  // namespace outrider::client
