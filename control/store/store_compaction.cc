// Implements compaction, garbage collection and hashing.
#include <algorithm>

#include <xxhash.h>

#include "base/check.h"
#include "control/store/snapshot.h"
#include "control/store/store.h"

namespace outrider::store {

std::size_t Store::history_position(Revision from) const {
    const auto at = std::partition_point(history_.begin(), history_.end(),
                                         [from](const Record* record) { return record->mod() < from; });
    return static_cast<std::size_t>(at - history_.begin());
}

Store::Usage Store::usage(const std::string& key_prefix) {
    const auto [found, added] = usage_.try_emplace(key_prefix);
    Usage& out = found->second;
    if (!added) return out;
    for (auto at = index_.lower_bound(key_prefix); at.valid() && at.record()->key().starts_with(key_prefix);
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

void Store::account_for(const Record* before, const Record& record) {
    bytes_ += record.charge();
    ++records_;
    if (record.tombstone()) history_bytes_ += record.charge();
    if (before != nullptr && !before->tombstone()) history_bytes_ += before->charge();
    for_each_usage(record.key(), [&](Usage& key_prefix) {
        key_prefix.bytes += record.charge();
        if (!record.tombstone()) key_prefix.newest_bytes += record.charge();
        if (before != nullptr && !before->tombstone()) key_prefix.newest_bytes -= before->charge();
    });
}

void Store::drop(Record* record) {
    bytes_ -= record->charge();
    history_bytes_ -= record->charge();
    --records_;
    for_each_usage(record->key(), [&](Usage& key_prefix) { key_prefix.bytes -= record->charge(); });
    Record::release(record);
}

void Store::drop_predecessor(Record* record) {
    Record* below = record->prev();
    if (below == nullptr) return;
    tombstones_.erase(below);
    record->set_prev(nullptr);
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
        newer->set_prev(nullptr);
    }
    drop(record);
}

void Store::bump_revision(std::int64_t revisions) {
    require(revisions > 0 && !pinned(), "a revision bump must be positive and needs an unpinned store");
    revision_ = revision_ + revisions;
    compacted_ = revision_;
    boundary_visited_ = 0;
    collect(SIZE_MAX);
}

// Garbage collection has three phases, and resumes where the last call stopped, even after a new compaction.
void Store::collect(std::size_t records) {
    if (!collecting() || pinned()) return;

    // Phase 1: for each record below compacted(), drop the previous record of the same key, which no read can
    // see any longer. Any older records of that key have already been dropped.
    for (; !history_.empty(); --records) {
        Record* record = history_.front();
        if (record->mod() >= compacted_) break;
        if (records == 0) return;
        history_.pop_front();
        drop_predecessor(record);
        if (record->tombstone()) tombstones_.insert(record);
    }

    // Phase 2: keep the records whose revision equals compacted(), because a watcher may start at that
    // revision. Drop the older records of their keys.
    for (; boundary_visited_ < history_.size(); --records) {
        Record* record = history_[boundary_visited_];
        if (record->mod() > compacted_) break;
        if (records == 0) return;
        ++boundary_visited_;
        if (record->prev() != nullptr && record->prev()->mod() != compacted_) drop_predecessor(record);
    }

    // Phase 3: drop the remaining tombstones. The order is arbitrary, because it is not observable.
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
    const Record::Fields fields = record.fields();
    const Packed packed{fields.mod.value,  fields.create.value, fields.version, fields.lease.value,
                        fields.key.size(), fields.value.size(), fields.sub,     fields.tombstone ? 1U : 0U};
    XXH3_64bits_update(state_->hash, &packed, sizeof packed);
    XXH3_64bits_update(state_->hash, fields.key.data(), fields.key.size());
    XXH3_64bits_update(state_->hash, fields.value.data(), fields.value.size());
}

bool HashWalk::next(std::size_t records) {
    auto at = store_.index_.lower_bound(next_key_);
    for (; records > 0 && (next_record_ != nullptr || at.valid()); --records) {
        if (next_record_ == nullptr) {
            next_record_ = at_revision(at.record(), revision_);
            at_boundary_ = false;
            next_key_.assign(at.record()->key()).push_back('\0');
            at.next();
            if (next_record_ == nullptr) continue;
        }

        // The hash skips garbage, which other members may already have collected. A record below the
        // compacted revision counts only if it is the value that is visible at that revision.
        const bool below = next_record_->mod() < compacted_;
        if (!below || (!at_boundary_ && !next_record_->tombstone())) add(*next_record_);
        at_boundary_ = at_boundary_ || next_record_->mod() == compacted_;
        next_record_ = below ? nullptr : next_record_->prev();
    }
    return next_record_ != nullptr || at.valid();
}

std::uint64_t HashWalk::digest() const {
    XXH3_64bits_update(state_->hash, &compacted_.value, sizeof compacted_.value);
    return XXH3_64bits_digest(state_->hash);
}

}  // namespace outrider::store
