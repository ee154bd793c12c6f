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

void Node::hash(OnHash done) {
    if (failed_ || closed_) {
        done(std::nullopt);
        return;
    }
    hash_waiting_.push_back(std::move(done));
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
        if (!hash_walk_ && !hash_waiting_.empty()) {
            hash_walk_ = std::make_unique<store::HashWalk>(*store_, store_->revision());
            hashing_ = std::exchange(hash_waiting_, {});
        }
    }
    if (hash_walk_ && !hash_walk_->next(kHashedATurn)) {
        const Hashed hashed{hash_walk_->revision(), static_cast<std::uint32_t>(hash_walk_->digest())};
        hash_walk_.reset();
        for (const OnHash& done : std::exchange(hashing_, {}))
            done(hashed);
    }
    // Walks that wait for a snapshot go on when the snapshot is saved.
    return hash_walk_ != nullptr || (!store_->pinned() && (store_->collecting() || !hash_waiting_.empty()));
}

// Call this before the store is replaced.
void Node::restart_walks() {
    storage_->cancel_save();
    hash_walk_.reset();
    for (OnHash& done : hashing_)
        hash_waiting_.push_back(std::move(done));
    hashing_.clear();
}

void Node::end_walks() {
    restart_walks();
    if (backup_waiting_) std::exchange(backup_waiting_, nullptr)(nullptr, 0, {});
    for (const OnHash& done : std::exchange(hash_waiting_, {}))
        done(std::nullopt);
}

}  // namespace outrider::node
