#include "control/store/key_index.h"

#include <algorithm>

namespace outrider::store {

KeyIndex::Cursor KeyIndex::lower_bound(std::string_view key) const {
    // A Cursor needs a non-const index for replace(). The cast is safe, because the store never lets its
    // users access the index or a cursor.
    auto* self = const_cast<KeyIndex*>(this);
    const auto after = std::upper_bound(
        blocks_.begin(), blocks_.end(), key,
        [](std::string_view wanted, const auto& block) { return wanted < block->slots[0]->key(); });
    if (after == blocks_.begin()) return {self, 0, 0};

    const auto block = static_cast<std::size_t>(after - blocks_.begin()) - 1;
    const Block& leaf = *blocks_[block];
    const auto* end = leaf.slots.data() + leaf.count;
    const auto* slot = std::lower_bound(
        leaf.slots.data(), end, key,
        [](const Record* record, std::string_view wanted) { return record->key() < wanted; });
    if (slot == end) return {self, block + 1, 0};
    return {self, block, static_cast<std::uint32_t>(slot - leaf.slots.data())};
}

KeyIndex::Cursor KeyIndex::find(std::string_view key) const {
    Cursor at = lower_bound(key);
    if (at.valid() && at.record()->key() != key) at.block_ = blocks_.size();
    return at;
}

void KeyIndex::split(Cursor& at) {
    const std::size_t block = at.block_;
    Block& full = *blocks_[block];
    // Split the block in half, unless the new key is the highest in the index. In that case keep the block
    // full and start an empty one, because more ascending keys are likely to follow.
    const bool appends = block + 1 == blocks_.size() && at.slot_ == full.count;
    const std::uint32_t keep = appends ? full.count : full.count / 2;

    auto upper = std::make_unique<Block>();
    upper->count = full.count - keep;
    std::copy(full.slots.begin() + keep, full.slots.begin() + full.count, upper->slots.begin());
    full.count = keep;
    blocks_.insert(blocks_.begin() + static_cast<std::ptrdiff_t>(block) + 1, std::move(upper));

    if (at.slot_ > keep || appends) {
        ++at.block_;
        at.slot_ -= keep;
    }
}

void KeyIndex::insert(Cursor at, Record* record) {
    ++size_;
    if (blocks_.empty()) {
        blocks_.push_back(std::make_unique<Block>());
        at = {this, 0, 0};
    } else if (at.slot_ == 0 && at.block_ > 0) {
        // A key between two blocks goes to the end of the earlier one, so that the blocks stay ordered.
        --at.block_;
        at.slot_ = blocks_[at.block_]->count;
    }

    if (blocks_[at.block_]->count == kSlots) split(at);
    Block& leaf = *blocks_[at.block_];
    std::copy_backward(leaf.slots.begin() + at.slot_, leaf.slots.begin() + leaf.count,
                       leaf.slots.begin() + leaf.count + 1);
    leaf.slots[at.slot_] = record;
    ++leaf.count;
}

void KeyIndex::erase(Cursor at) {
    --size_;
    Block& leaf = *blocks_[at.block_];
    std::copy(leaf.slots.begin() + at.slot_ + 1, leaf.slots.begin() + leaf.count,
              leaf.slots.begin() + at.slot_);
    --leaf.count;
    if (leaf.count == 0) {
        blocks_.erase(blocks_.begin() + static_cast<std::ptrdiff_t>(at.block_));
        return;
    }

    if (leaf.count >= kSlots / 4) return;
    if (at.block_ + 1 < blocks_.size())
        merge_with_next(at.block_);
    else if (at.block_ > 0)
        merge_with_next(at.block_ - 1);
}

void KeyIndex::merge_with_next(std::size_t block) {
    Block& leaf = *blocks_[block];
    const Block& next = *blocks_[block + 1];
    // Leave some free slots, or the next insert would split the block again.
    if (leaf.count + next.count > kSlots * 3 / 4) return;
    std::copy(next.slots.begin(), next.slots.begin() + next.count, leaf.slots.begin() + leaf.count);
    leaf.count += next.count;
    blocks_.erase(blocks_.begin() + static_cast<std::ptrdiff_t>(block) + 1);
}

}  // namespace outrider::store
