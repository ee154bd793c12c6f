#include "filters/idempotency/stores/redis/sentinel_choice.h"

#include <tuple>

namespace outrider::idempotency {

MasterChoice MasterChooser::choose(std::span<const SentinelState> sentinels) {
    const MasterInfo* newest = nullptr;
    std::size_t replies = 0;
    std::size_t failures = 0;
    std::string_view failure;
    for (const SentinelState& sentinel : sentinels) {
        if (const auto& info = sentinel.info) {
            ++replies;
            if (newest == nullptr ||
                std::tie(info->epoch, info->promoting) > std::tie(newest->epoch, newest->promoting))
                newest = &*info;
        } else if (!sentinel.failure.empty()) {
            ++failures;
            failure = sentinel.failure;
        }
    }

    const bool majority = 2 * replies > sentinels.size();
    const bool awaits_replies = replies + failures < sentinels.size();
    if (!followed_ && !majority && awaits_replies) return {};

    // The epoch normally only increases. But reinstalled Sentinels start again at epoch 0, so a lower epoch
    // is accepted if a majority of the Sentinels has replied.
    if (newest != nullptr && (!followed_ || newest->epoch >= followed_->epoch || majority)) {
        followed_ = *newest;
        if (newest->promoting)
            return {.problem = "a Sentinel is promoting a replica of \"" + service_ + "\""};
    }

    MasterChoice choice;
    if (followed_) choice.master = followed_->master;
    if (newest == nullptr) {
        choice.problem = "no Sentinel reports a master for \"" + service_ + "\"; the last one, ";
        choice.problem += failure;
    }
    return choice;
}

}  // namespace outrider::idempotency
