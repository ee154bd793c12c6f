// Applies the rules of hand-overs to one simulated process, as proxy/leadership/leadership.cc does in a
// sidecar. Both simulators carry the statuses in datagrams.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "control/leadership/candidacy.h"
#include "control/leadership/status_exchange.h"
#include "control/leadership/transfers.h"

namespace outrider::sim {

struct HandOverRules {
    HandOverRules(const std::string& self, const std::vector<std::string>& others, Duration lease,
                  std::uint64_t seed)
        : transfers(self, lease, seed), exchange("g", others, lease, seed) {}

    void request(const leadership::TransferCommand& command, const leadership::Candidacy& process,
                 Instant now) {
        result = transfers.request(command, input(process, now), now);
    }

    // Call it after each input, and at wake_at(). `joined` is false while the process may not campaign yet.
    std::vector<leadership::StatusExchange::Outgoing> step(leadership::Candidacy& process, bool joined,
                                                           Instant now) {
        joined_ = joined;
        const leadership::Transfers::Decision decision = transfers.step(input(process, now), now);
        if (decision.hands_over) process.transfer(now);
        if (decision.campaigns) process.invite(now);
        if (decision.result) result = decision.result;
        process.set_eligible(transfers.stands(), now);
        leadership::MemberStatus status;
        status.may_lead = process.willing() && joined;
        transfers.describe(status);
        exchange.set_status(status, now);
        return exchange.take_due(now);
    }
    Instant wake_at() const { return std::min(transfers.wake_at(), exchange.wake_at()); }

    leadership::Transfers transfers;
    leadership::StatusExchange exchange;
    std::optional<leadership::TransferResult> result;  // of the latest request

  private:
    leadership::Transfers::Input input(const leadership::Candidacy& process, Instant now) const {
        const leadership::Leader leader = process.leader(now).value_or(leadership::Leader{});
        return {.others = exchange.statuses(),
                .delivered = exchange.delivered(),
                .willing = process.willing() && joined_,
                .leader = leader.name,
                .token = leader.token,
                .leads = process.lead(now).has_value(),
                .hands_over = process.state() == leadership::State::kReleasing};
    }

    bool joined_ = false;
};

}  // namespace outrider::sim
