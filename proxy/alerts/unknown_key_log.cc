#include "proxy/alerts/unknown_key_log.h"

#include <functional>
#include <string>
#include <utility>

namespace outrider::proxy {

void UnknownKeyLog::add(const idempotency::KeyPage& page) {
    for (const idempotency::KeyView& key : page.keys) {
        // The hash includes the request, to distinguish two claims of the same idempotency key.
        const std::uint64_t claim =
            idempotency::DigestHash{std::hash<std::string>()(key.label.request)}(key.id);
        if (!previous_.contains(claim) && !current_.contains(claim)) waiting_.push_back(key);
        if (current_.size() < kRememberedMax) current_.insert(claim);
    }
    if (page.cursor.empty()) previous_ = std::exchange(current_, {});
}

std::vector<idempotency::KeyView> UnknownKeyLog::take_batch() {
    std::vector<idempotency::KeyView> batch;
    while (has_waiting() && batch.size() < kBatchMax) {
        batch.push_back(std::move(waiting_.front()));
        waiting_.pop_front();
    }
    return batch;
}

}  // namespace outrider::proxy
