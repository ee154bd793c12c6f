// Scans the whole state incrementally, one piece per turn, so that no request or heartbeat waits for a scan.
//
// A walk pauses garbage collection, and a snapshot needs a collected state. So no new walk starts while there
// is garbage to collect.
#include <utility>

#include "control/node/node.h"

namespace outrider::node {
namespace {

// Each takes about a millisecond.
constexpr std::size_t kHashedATurn = 2000;
constexpr std::size_t kCollectedATurn = 2000;

}  // namespace

void Node::hash(StateHasher::Done done) {
    if (failed_ || closed_) {
        done(std::nullopt);
        return;
    }
    hasher_.add(std::move(done));
    schedule_turn();
}

bool Node::backup(NodeStorage::OnBackup done) {
    // A node that has just started does not know which entries of its log are committed: it may have applied
    // none yet.
    if (!leader_known_ && core_->log().last_index() > core_->applied_index()) {
        done(nullptr, 0,
             "this node has not heard from a leader since its start, so it cannot know how much of its log "
             "is committed: start a majority, or stop this node and run `outrider ctl snapshot save FILE "
             "--data DIR`");
        return true;
    }
    if (storage_->saving() || backup_waiting_ || failed_ || closed_) return false;
    backup_waiting_ = std::move(done);
    schedule_turn();
    return true;
}

// Returns whether more work is ready now.
bool Node::walk_on() {
    if (store_->collecting()) store_->collect(kCollectedATurn);
    if (!store_->collecting()) {
        // A backup goes first, because under heavy writes the node's own snapshot is always due.
        if (backup_waiting_ && !storage_->saving())
            storage_->save_backup(*store_, applied_meta(), std::exchange(backup_waiting_, nullptr));
        consider_snapshot();
        hasher_.maybe_start(*store_);
    }
    hasher_.step(kHashedATurn);

    // Walks that wait for a snapshot go on when the snapshot is saved.
    return hasher_.running() || (!store_->pinned() && (store_->collecting() || hasher_.has_waiting()));
}

// Call this before the store is replaced.
void Node::restart_walks() {
    storage_->cancel_save();
    hasher_.interrupt();
}

void Node::end_walks() {
    restart_walks();
    const auto backup_done = std::exchange(backup_waiting_, nullptr);
    if (backup_done) backup_done(/*file=*/nullptr, /*bytes=*/0, /*problem=*/{});
    hasher_.cancel();
}

}  // namespace outrider::node
