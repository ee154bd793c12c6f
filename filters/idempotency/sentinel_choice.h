// Decides from the answers of all Sentinels which Redis a store uses. Pure.
//
// Sentinels learn of a fail-over one after the other, and one that is cut off names the old master
// meanwhile. Each fail-over raises the configuration epoch, so the answer with the highest epoch wins.
//
// In a planned fail-over the old master keeps accepting writes, which the promoted replica never receives. So
// no server is used while a Sentinel promotes a replica.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>

#include "config/settings.h"

namespace outrider::idempotency {

struct SentinelAnswer {
    config::HostPort master;
    std::uint64_t epoch = 0;
    bool promoting = false;  // a replica is becoming the master
};

// Holds the latest that is known of one Sentinel. Both fields are empty until its first answer or failure.
struct SentinelState {
    std::optional<SentinelAnswer> answer{};
    std::string failure{};
};

// Both fields are empty while the Sentinels are asked for the first time.
struct MasterChoice {
    // Connections to any other server must end.
    std::optional<config::HostPort> master{};
    // If this is not empty, it says why no new connection may be made.
    std::string problem{};
    friend bool operator==(const MasterChoice&, const MasterChoice&) = default;
};

class MasterChooser {
  public:
    explicit MasterChooser(std::string service) : service_(std::move(service)) {}

    // `sentinels` has one entry for each Sentinel of the url.
    MasterChoice choose(std::span<const SentinelState> sentinels);

  private:
    std::string service_;
    std::optional<SentinelAnswer> followed_;
};

}  // namespace outrider::idempotency
