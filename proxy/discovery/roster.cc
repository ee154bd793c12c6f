#include "proxy/discovery/roster.h"

#include <algorithm>

namespace outrider::proxy {

void InstanceRoster::update(Instant now, const Instances& listed, const std::set<std::string>& failing) {
    std::erase_if(removed_, [&](const auto& loss) {
        return now - loss.second >= std::chrono::minutes(1) || listed.contains(loss.first);
    });
    for (const auto& [address, ready] : listed) {
        if (ready) {
            endpoints_[address] = State::kListed;
        } else {
            endpoints_.erase(address);
        }
    }

    std::vector<std::string> lost;
    for (const auto& [address, state] : endpoints_) {
        if (!listed.contains(address)) lost.push_back(address);
    }
    // An endpoint is "lost" if it has vanished from the list. The loop below may remove only a limited number
    // of lost endpoints (roster.h). Put the failing ones first, so that the ones that stay are those that
    // still work.
    std::stable_partition(lost.begin(), lost.end(), [&](const auto& one) { return failing.contains(one); });

    // Removals from the last minute also count, so that several small losses cannot remove more than half of
    // the endpoints.
    const std::size_t half = (endpoints_.size() + removed_.size()) / 2;
    const std::size_t ready_count = endpoints_.size() - lost.size();
    const bool enough_ready = ready_count >= lost.size();
    for (const std::string& address : lost) {
        const bool newly_lost = endpoints_[address] == State::kListed;
        const bool may_remove = removed_.size() < half && (newly_lost || enough_ready);
        if (may_remove || failing.contains(address)) {
            endpoints_.erase(address);
            removed_[address] = now;
        } else {
            endpoints_[address] = State::kRetained;
        }
    }
}

std::vector<std::string> InstanceRoster::endpoints() const {
    std::vector<std::string> out;
    for (const auto& [address, state] : endpoints_)
        out.push_back(address);
    return out;
}

std::size_t InstanceRoster::retained() const {
    return static_cast<std::size_t>(std::count_if(endpoints_.begin(), endpoints_.end(), [](const auto& one) {
        return one.second == State::kRetained;
    }));
}

}  // namespace outrider::proxy
