#include "filters/idempotency/rules/waiting.h"

namespace outrider::idempotency {

std::optional<WaiterId> WaitingList::park(const Digest& key, Instant until) {
    if (waiters_.size() >= waiting_max_) return std::nullopt;
    const WaiterId id{next_id_++};
    waiters_.emplace(id, Waiter{key, until});
    by_key_.emplace(key, id);
    by_time_.emplace(until, id);
    return id;
}

bool WaitingList::cancel_request(WaiterId id) {
    const auto found = waiters_.find(id);
    if (found == waiters_.end()) return false;
    by_key_.erase({found->second.key, id});
    by_time_.erase({found->second.until, id});
    waiters_.erase(found);
    return true;
}

std::vector<WaiterId> WaitingList::wake(const Digest& key) {
    std::vector<WaiterId> woken;
    for (auto it = by_key_.lower_bound({key, WaiterId{0}}); it != by_key_.end() && it->first == key; ++it) {
        woken.push_back(it->second);
    }
    for (const WaiterId id : woken) {
        cancel_request(id);
    }
    return woken;
}

std::vector<WaiterId> WaitingList::time_out(Instant now) {
    std::vector<WaiterId> timed_out;
    while (!by_time_.empty() && by_time_.begin()->first <= now) {
        timed_out.push_back(by_time_.begin()->second);
        cancel_request(timed_out.back());
    }
    return timed_out;
}

std::optional<Instant> WaitingList::next_deadline() const {
    if (by_time_.empty()) return std::nullopt;
    return by_time_.begin()->first;
}

}  // namespace outrider::idempotency
