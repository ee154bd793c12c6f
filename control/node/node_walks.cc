// Drives garbage collection and the "walks", which scan the whole store for a hash, a backup or a snapshot.
// Each advances in small steps, so that requests and heartbeats are not delayed for long. A walk pauses
// garbage collection, and a snapshot needs a fully collected store, so new walks wait until collection has
// finished.
#include <utility>

#include "control/node/node.h"

namespace outrider::node {
namespace {

// Hashing or collecting this many records takes about a millisecond.
constexpr std::size_t kRecordsHashedPerTurn = 2000;
constexpr std::size_t kRecordsCollectedPerTurn = 2000;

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
        done(/*file=*/nullptr, /*bytes=*/0,
             "this node has not heard from a leader since it started, so it cannot know how much of its log "
             "is committed: start a majority of the nodes, or stop this node and run `outrider ctl snapshot "
             "save FILE --data DIR`");
        return true;
    }
    if (storage_->saving() || backup_waiting_ || failed_ || closed_) return false;
    backup_waiting_ = std::move(done);
    schedule_turn();
    return true;
}

// Does one step of garbage collection and of hashing, and starts waiting walks. Returns whether more work
// is ready now.
bool Node::advance_walks() {
    if (store_->collecting()) store_->collect(kRecordsCollectedPerTurn);
    if (!store_->collecting()) {
        // A backup goes first, because under heavy writes the node's own snapshot is always due.
        if (backup_waiting_ && !storage_->saving())
            storage_->save_backup(*store_, applied_meta(), std::exchange(backup_waiting_, nullptr));
        consider_snapshot();
        hasher_.maybe_start(*store_);
    }
    hasher_.step(kRecordsHashedPerTurn);

    // While a snapshot pins the store, the remaining work waits for a later turn.
    return hasher_.running() || (!store_->pinned() && (store_->collecting() || hasher_.has_waiting()));
}

// Stops all walks, which must happen before the store is replaced. A hash starts again later.
void Node::interrupt_walks() {
    storage_->cancel_save();
    hasher_.interrupt();
}

void Node::end_walks() {
    interrupt_walks();
    const auto backup_done = std::exchange(backup_waiting_, nullptr);
    if (backup_done) backup_done(/*file=*/nullptr, /*bytes=*/0, /*problem=*/{});
    hasher_.cancel();
}

}  // namespace outrider::node
