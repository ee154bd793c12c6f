// Simulates the wall clocks of sim_paxos, and checks the guarantees of control/leadership/hybrid_clock.h.
//
// Most clocks are correct, which means that they differ from true time by at most an eighth of the lease, and
// often by exactly that much. The others can show any time. All of them jump.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/random.h"
#include "control/leadership/candidacy.h"

namespace outrider::sim {

class WallClocks {
  public:
    WallClocks(std::uint64_t seed, std::size_t members, Duration lease)
        : random_(seed), lease_(lease), wrong_(members) {
        for (std::size_t i = 0; i < (members - 1) / 2; ++i)
            if (random_.below(3) != 0) wrong_[random_.below(members)] = true;
    }

    bool is_right(std::size_t who) const { return !wrong_[who]; }

    // Returns a new offset of the member's clock from the simulator's time.
    Duration draw(std::size_t who) {
        Duration limit = lease_ / 8;
        if (wrong_[who])
            limit = random_.below(3) == 0 ? std::chrono::hours(1) : uniform(limit, lease_ * 2, random_);
        const Duration error = random_.below(2) == 0 ? limit : uniform(Duration{}, limit, random_);
        return kEpoch + (random_.below(2) == 0 ? error : -error);
    }

    // Checks a token that a member proposes, and returns the violation, if any. Failed rounds must not drive
    // tokens ahead of true time.
    std::optional<std::string> on_proposed(std::size_t who, leadership::Token token, Instant now) {
        if (proposals_[who].token != token) proposals_[who] = {token, now};
        const Duration ahead = time_of(token) - now;
        if (ahead <= lease_ / 8 + leadership::drift(lease_)) return std::nullopt;
        return describe(token, ahead, "ahead of");
    }

    // Checks that the token of a leader that does not doubt it is not far behind true time. Returns the
    // violation, if any. The bound allows for clock drift since the election.
    std::optional<std::string> on_certain(std::size_t who, Instant now) {
        const Proposal& proposal = proposals_[who];
        const Duration behind = proposal.at - time_of(proposal.token);
        if (behind <= lease_ / 2 + leadership::drift(lease_ + (now - proposal.at))) return std::nullopt;
        return describe(proposal.token, behind, "behind");
    }

  private:
    static constexpr Duration kEpoch = std::chrono::hours(24);

    struct Proposal {
        leadership::Token token = 0;
        Instant at{};
    };

    static Instant time_of(leadership::Token token) {
        return Instant(std::chrono::milliseconds(static_cast<std::int64_t>(token)) - kEpoch);
    }
    static std::string describe(leadership::Token token, Duration by, const std::string& where) {
        return "token " + std::to_string(token) + " was " + std::to_string(millis_of(by)) + " ms " + where +
               " true time";
    }

    Random random_;
    const Duration lease_;
    std::vector<bool> wrong_;
    std::map<std::size_t, Proposal> proposals_;  // each member's latest
};

}  // namespace outrider::sim
