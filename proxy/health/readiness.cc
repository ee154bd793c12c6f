#include "proxy/health/readiness.h"

#include <algorithm>
#include <utility>

namespace outrider::proxy {

bool Readiness::update_history(const Dependency& dependency, History& history, Instant now) const {
    switch (dependency.state) {
        case Dependency::State::kUnwatched:
            return false;
        case Dependency::State::kUp:
            history = {.responded = true};
            break;
        case Dependency::State::kPaused:
            history.down_since.reset();
            break;
        case Dependency::State::kDown:
            if (!history.down_since) history.down_since = now;
            history.outage |= now - *history.down_since >= dependency.hold;
            break;
    }
    return history.responded ? history.outage : !was_ready_;
}

bool Readiness::waits_for_store(const Facts& facts, Instant now) {
    if (!store_wait_end_) store_wait_end_ = now + kStoreWaitMax;
    if (facts.store_refuses && *store_wait_end_ != Instant::min()) store_wait_end_ = Instant::max();
    const bool waits = !facts.store.empty() && now < *store_wait_end_;
    if (!waits && started_) store_wait_end_ = Instant::min();
    return waits;
}

void Readiness::observe(const Facts& facts, Instant now) {
    started_ |= facts.refusal.empty() && facts.starting.empty();
    sidecar_reason_ = facts.refusal;
    if (sidecar_reason_.empty()) sidecar_reason_ = started_ ? facts.cut_off : facts.starting;

    all_reasons_ = sidecar_reason_;
    const auto add = [&](const std::string& why) {
        // While the sidecar itself refuses traffic (`refusal`), as during a drain, omit all other reasons.
        // They would be misleading, because the service is expected to stop too.
        if (!why.empty() && facts.refusal.empty()) all_reasons_ += (all_reasons_.empty() ? "" : "; ") + why;
    };
    add(facts.alone);
    add(facts.wrong_protocol);
    if (waits_for_store(facts, now)) add(facts.store);

    bool all_watched = true;
    application_fails_at_ = Instant::max();
    std::map<std::string, History> before = std::exchange(histories_, {});
    for (const Dependency& dependency : facts.dependencies) {
        History& history = histories_[dependency.id];
        history = before[dependency.id];
        const bool fails = update_history(dependency, history, now);
        if (fails) add(dependency.problem);
        if (dependency.is_application && (fails || (history.responded && history.down_since))) {
            const Instant fails_at = fails ? now : *history.down_since + dependency.hold;
            application_fails_at_ = std::min(application_fails_at_, fails_at);
        }
        all_watched &= dependency.state != Dependency::State::kUnwatched;
    }
    was_ready_ |= all_reasons_.empty() && all_watched;
}

}  // namespace outrider::proxy
