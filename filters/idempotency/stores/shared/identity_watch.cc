#include "filters/idempotency/stores/shared/identity_watch.h"

#include "base/log.h"

namespace outrider::idempotency {

void IdentityWatch::observe(StoreIdentity identity, Instant now) {
    const std::lock_guard lock(mutex_);
    if (!identity_.id.empty() && identity.id != identity_.id) {
        changed_at_ = now;
        change_ = fmt::format("the store was emptied or replaced: its identity changed from {} to {}",
                              identity_.id, identity.id.empty() ? "none" : identity.id);
        log_error("store {}: {}. Retries of earlier requests may be executed again", store_, change_);
    }
    identity_ = std::move(identity);
}

void IdentityWatch::describe(StoreStatus& status, Duration ttl, Instant now) const {
    const std::lock_guard lock(mutex_);
    status.identity = identity_;
    if (changed_at_ && now - *changed_at_ < ttl) status.damage.push_back(change_);
}

}  // namespace outrider::idempotency
