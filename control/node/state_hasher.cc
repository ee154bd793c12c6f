#include "control/node/state_hasher.h"

#include <utility>

namespace outrider::node {

void StateHasher::add(Done done) {
    waiting_.push_back(std::move(done));
}

void StateHasher::maybe_start(const store::Store& store) {
    if (running() || waiting_.empty()) return;
    walk_ = std::make_unique<store::HashWalk>(store, store.revision());
    in_progress_ = std::exchange(waiting_, {});
}

void StateHasher::step(std::size_t records) {
    if (!running()) return;
    const bool has_more = walk_->next(records);
    if (has_more) return;

    const Hash hash{.revision = walk_->revision(), .digest = static_cast<std::uint32_t>(walk_->digest())};
    walk_.reset();
    const std::vector<Done> completed = std::exchange(in_progress_, {});
    for (const Done& done : completed)
        done(hash);
}

void StateHasher::interrupt() {
    walk_.reset();
    for (Done& done : in_progress_)
        waiting_.push_back(std::move(done));
    in_progress_.clear();
}

void StateHasher::cancel() {
    interrupt();
    const std::vector<Done> cancelled = std::exchange(waiting_, {});
    for (const Done& done : cancelled)
        done(std::nullopt);
}

}  // namespace outrider::node
