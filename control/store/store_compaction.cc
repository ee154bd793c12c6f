// Implements compaction, garbage collection and hashing.
#include <algorithm>

#include <xxhash.h>

#include "base/check.h"
#include "control/store/bugs.h"
#include "control/store/snapshot.h"
#include "control/store/store.h"

namespace outrider::store {

std::size_t Store::history_position(Revision from) const {
    const auto at = std::partition_point(history_.begin(), history_.end(),
                                         [from](const Record* record) { return record->mod() < from; });
    return static_cast<std::size_t>(at - history_.begin());
}

Store::Usage Store::usage(const std::string& folder) {
    const auto [found, added] = usage_.try_emplace(folder);
    Usage& out = found->second;
    if (!added) return out;
    for (auto at = index_.lower_bound(folder); at.valid() && at.record()->key().starts_with(folder);
         at.next()) {
        if (!at.record()->tombstone()) out.newest_bytes += at.record()->charge();
        for (const Record* record = at.record(); record != nullptr; record = record->prev())
            out.bytes += record->charge();
    }
    return out;
}

void Store::for_each_usage(std::string_view key, FunctionRef<void(Usage&)> change) {
    if (usage_.empty()) return;
    for (auto slash = key.find('/'); slash != std::string_view::npos; slash = key.find('/', slash + 1)) {
        if (const auto it = usage_.find(key.substr(0, slash + 1)); it != usage_.end()) change(it->second);
    }
}

void Store::count(const Record* before, const Record& record) {
    bytes_ += record.charge();
    ++records_;
    if (record.tombstone()) history_bytes_ += record.charge();
    if (before != nullptr && !before->tombstone()) history_bytes_ += before->charge();
    for_each_usage(record.key(), [&](Usage& folder) {
        folder.bytes += record.charge();
        if (!record.tombstone()) folder.newest_bytes += record.charge();
        if (before != nullptr && !before->tombstone()) folder.newest_bytes -= before->charge();
    });
}

// Only history is ever dropped.
void Store::drop(Record* record) {
    bytes_ -= record->charge();
    history_bytes_ -= record->charge();
    --records_;
    for_each_usage(record->key(), [&](Usage& folder) { folder.bytes -= record->charge(); });
    Record::release(record);
}

void Store::drop_below(Record* record) {
    Record* below = record->prev();
    if (below == nullptr) return;
    tombstones_.erase(below);
    record->cut(nullptr);
    drop(below);
}

void Store::drop_tombstone(Record* record) {
    const auto at = index_.find(record->fields().key);
    require(at.valid(), "a record's key is in the index");
    if (at.record() == record) {
        index_.erase(at);
    } else {
        Record* newer = at.record();
        while (newer->prev() != record)
            newer = newer->prev();
        newer->cut(nullptr);
    }
    drop(record);
}

void Store::bump_revision(std::int64_t revisions) {
    require(revisions > 0 && !pinned(), "a revision bump must be positive and needs an unpinned store");
    revision_ = revision_ + revisions;
    compacted_ = revision_;
    boundary_ = 0;
    collect(SIZE_MAX);
}

// Each record below compacted() hides its predecessor from all permitted readers. Older records of the key
// were already dropped, by this pass or an earlier one. All records at the compacted revision stay, for
// watchers that start there. A later compaction continues where this one stands.
void Store::collect(std::size_t records) {
    if (!collecting() || pinned()) return;
    for (; !history_.empty(); --records) {
        Record* record = history_.front();
        if (record->mod() >= compacted_) break;
        if (records == 0) return;
        history_.pop_front();
        drop_below(record);
        if (record->tombstone()) tombstones_.insert(record);
    }
    const Revision last = bug(Bug::kCompactionDropsVisible) ? compacted_ + 1 : compacted_;
    for (; boundary_ < history_.size(); --records) {
        Record* record = history_[boundary_];
        if (record->mod() > last) break;
        if (records == 0) return;
        ++boundary_;
        if (record->prev() != nullptr && record->prev()->mod() != compacted_) drop_below(record);
    }
    if (bug(Bug::kCompactionTakesBoundary)) {
        while (!history_.empty() && history_.front()->mod() == compacted_)
            history_.pop_front();
    }
    // The order is arbitrary, because it is not observable.
    for (; !tombstones_.empty(); --records) {
        if (records == 0) return;
        Record* record = *tombstones_.begin();
        tombstones_.erase(tombstones_.begin());
        drop_tombstone(record);
    }
    collected_ = compacted_;
}

// ---- hashes -----------------------------------------------------------------------------------------------

struct HashWalk::State {
    XXH3_state_t* hash = XXH3_createState();
    State() { require(hash != nullptr && XXH3_64bits_reset(hash) == XXH_OK, "there is memory for a hash"); }
    ~State() { XXH3_freeState(hash); }
    State(const State&) = delete;
    State& operator=(const State&) = delete;
};

HashWalk::HashWalk(const Store& store, Revision revision)
    : store_(store), revision_(revision), compacted_(store.compacted()), state_(std::make_unique<State>()) {
    ++store_.walks_;
}

HashWalk::~HashWalk() {
    --store_.walks_;
}

void HashWalk::add(const Record& record) {
    struct Packed {
        std::int64_t mod, create, version, lease;
        std::uint64_t key_bytes, value_bytes, sub, tombstone;
    };
    const Record::Fields f = record.fields();
    const Packed packed{f.mod.value,  f.create.value, f.version, f.lease.value,
                        f.key.size(), f.value.size(), f.sub,     f.tombstone ? 1U : 0U};
    XXH3_64bits_update(state_->hash, &packed, sizeof packed);
    XXH3_64bits_update(state_->hash, f.key.data(), f.key.size());
    XXH3_64bits_update(state_->hash, f.value.data(), f.value.size());
}

bool HashWalk::next(std::size_t records) {
    auto at = store_.index_.lower_bound(next_key_);
    for (; records > 0 && (rest_ != nullptr || at.valid()); --records) {
        if (rest_ == nullptr) {
            rest_ = at_revision(at.record(), revision_);
            at_boundary_ = false;
            next_key_.assign(at.record()->key()).push_back('\0');
            at.next();
            if (rest_ == nullptr) continue;
        }
        // A record below the compacted revision may remain on this member after other members have collected
        // it.
        const bool below = rest_->mod() < compacted_;
        if (!below || (!at_boundary_ && !rest_->tombstone())) add(*rest_);
        at_boundary_ = at_boundary_ || rest_->mod() == compacted_;
        rest_ = below ? nullptr : rest_->prev();
    }
    return rest_ != nullptr || at.valid();
}

std::uint64_t HashWalk::digest() const {
    XXH3_64bits_update(state_->hash, &compacted_.value, sizeof compacted_.value);
    return XXH3_64bits_digest(state_->hash);
}

}  // namespace outrider::store
