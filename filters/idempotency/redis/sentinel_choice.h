// Decides from the replies of all Sentinels which Redis a store uses. Pure.
//
// Sentinels learn of a fail-over one after the other, and a partitioned Sentinel still names the old master.
// Each fail-over raises the configuration epoch, so the reply with the highest epoch wins.
//
// In a planned fail-over the old master keeps accepting writes, which the promoted replica never receives. So
// no server is used while a Sentinel promotes a replica.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>

#include "config/settings/settings.h"

namespace outrider::idempotency {

struct MasterInfo {
    config::HostPort master;
    std::uint64_t epoch = 0;
    bool promoting = false;  // a replica is becoming the master
};

// Holds the latest state of one Sentinel. Both fields are empty until its first reply or failure.
struct SentinelState {
    std::optional<MasterInfo> info{};
    std::string failure{};
};

// Both fields are empty during the first query of the Sentinels.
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
    std::optional<MasterInfo> followed_;
};

}  // namespace outrider::idempotency
