#include "control/node/disk_watch.h"

#include <algorithm>

namespace outrider::node {

void DiskWatch::on_step(const raft::Effects& effects, raft::LogIndex commit, Instant now) {
    if (!effects.append.empty())
        writes_.push_back({.id = *effects.write, .last_entry = effects.append.back().index, .began = now});
    for (; committed_ < writes_.size() && writes_[committed_].last_entry <= commit; ++committed_) {
        Write& write = writes_[committed_];
        write.due = now + std::max<Duration>(election_timeout_, 3 * (now - write.began));
    }
}

void DiskWatch::on_durable(raft::WriteId last, Instant now) {
    const bool late = overdue(now);
    while (!writes_.empty() && writes_.front().id <= last) {
        writes_.pop_front();
        if (committed_ != 0) --committed_;
    }
    ended_late_ = late && !writes_.empty();
}

}  // namespace outrider::node
