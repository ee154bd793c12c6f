#include "control/node/read_rounds.h"

#include <algorithm>
#include <utility>

namespace outrider::node {

bool ReadRounds::waiting() {
    std::erase_if(queued_batches_, [](const auto& batch) { return batch->items.empty(); });
    return !new_items_.empty() || !queued_batches_.empty();
}

void ReadRounds::ask(std::uint64_t context, Instant now) {
    if (!waiting()) return;
    if (!new_items_.empty()) {
        queued_batches_.push_back(std::make_shared<Batch>());
        queued_batches_.back()->items = std::exchange(new_items_, {});
    }
    for (const auto& batch : queued_batches_) {
        batch->last_sent_at = now;
        batch->queued = false;
        ++batch->in_flight;
    }
    requests_.emplace(context, std::exchange(queued_batches_, {}));
}

ReadRounds::Items ReadRounds::confirmed(std::uint64_t context) {
    Items out;
    const auto at = requests_.find(context);
    if (at == requests_.end()) return out;
    for (const auto& batch : at->second) {
        out.insert(out.end(), batch->items.begin(), batch->items.end());
        batch->items.clear();
    }
    requests_.erase(at);
    return out;
}

ReadRounds::Items ReadRounds::refused(std::uint64_t context) {
    Items out;
    const auto at = requests_.find(context);
    if (at == requests_.end()) return out;
    for (const auto& batch : at->second) {
        --batch->in_flight;
        if (batch->in_flight > 0 || batch->queued) continue;
        out.insert(out.end(), batch->items.begin(), batch->items.end());
        batch->items.clear();
    }
    requests_.erase(at);
    return out;
}

ReadRounds::Items ReadRounds::retry_overdue(Instant now, Duration age,
                                            const std::function<bool(const Item&)>& may_retry) {
    Items out;
    for (auto at = requests_.begin(); at != requests_.end();) {
        bool has_items = false;
        for (const auto& batch : at->second) {
            const bool due = !batch->items.empty() && !batch->queued && now - batch->last_sent_at >= age;
            if (due) {
                const auto first_removed =
                    std::stable_partition(batch->items.begin(), batch->items.end(), may_retry);
                out.insert(out.end(), first_removed, batch->items.end());
                batch->items.erase(first_removed, batch->items.end());
                batch->queued = !batch->items.empty();
                if (batch->queued) queued_batches_.push_back(batch);
            }
            has_items = has_items || !batch->items.empty();
        }
        at = has_items ? std::next(at) : requests_.erase(at);
    }
    return out;
}

}  // namespace outrider::node
