// Drives garbage collection and the "walks", which scan the whole store for a hash, a backup or a snapshot.
// All of this work advances in small steps, so that it does not delay requests and heartbeats for long. New
// walks start only after garbage collection has finished, for two reasons: a running walk pauses the
// collection, and a snapshot must not contain garbage.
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
    // Refuse the backup if it could be missing committed entries. After a restart, a node does not apply its
    // log until a leader tells it which entries are committed.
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
        // Start a waiting backup before a snapshot. Only one of them can run at a time, and under heavy
        // writes a snapshot is always due, so the backup would never get its turn.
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
