#include "proxy/discovery/roster.h"

#include <algorithm>

namespace outrider::proxy {

void InstanceRoster::update(Instant now, const Instances& listed, const std::set<std::string>& failing) {
    std::erase_if(removed_, [&](const auto& loss) {
        return now - loss.second >= std::chrono::minutes(1) || listed.contains(loss.first);
    });
    for (const auto& [address, ready] : listed) {
        if (ready) {
            endpoints_[address] = false;
        } else {
            endpoints_.erase(address);
        }
    }

    std::vector<std::string> lost;
    for (const auto& [address, was_retained] : endpoints_) {
        if (!listed.contains(address)) lost.push_back(address);
    }
    // Failing endpoints are removed first, so that the working ones stay.
    std::stable_partition(lost.begin(), lost.end(), [&](const auto& one) { return failing.contains(one); });

    // The last minute's removals count too, so that several small losses cannot add up to more than half.
    const std::size_t half = (endpoints_.size() + removed_.size()) / 2;
    const bool replaced = 2 * lost.size() <= endpoints_.size();
    for (const std::string& address : lost) {
        bool& is_retained = endpoints_[address];
        const bool allowed = removed_.size() < half && (!is_retained || replaced);
        is_retained = true;
        if (!allowed && !failing.contains(address)) continue;
        endpoints_.erase(address);
        removed_[address] = now;
    }
}

std::vector<std::string> InstanceRoster::endpoints() const {
    std::vector<std::string> out;
    for (const auto& [address, is_retained] : endpoints_)
        out.push_back(address);
    return out;
}

std::size_t InstanceRoster::retained() const {
    return static_cast<std::size_t>(
        std::count_if(endpoints_.begin(), endpoints_.end(), [](const auto& one) { return one.second; }));
}

}  // namespace outrider::proxy
