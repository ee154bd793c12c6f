// Maps each key to its newest record, in key order. The index does not own the records.
//
// The index is a B+ tree of two levels: blocks of up to 126 pointers, and one array of these blocks. With 10
// million keys, the array has about 110,000 entries. Shifting them for a new block costs less than allocating
// that block's records.
//
// A std::map would need 48 bytes for each key, where this index needs 8 to 16. absl::btree_set would do as
// well, but nothing else needs Abseil.
//
// Invariants: no block is empty; keys ascend within and across blocks, without duplicates.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string_view>
#include <vector>

#include "control/store/record.h"

namespace outrider::store {

class KeyIndex {
  public:
    // A position in the index. Any insert or erase invalidates all cursors.
    class Cursor {
      public:
        // Returns false past the last key. The other functions require a valid cursor.
        bool valid() const { return block_ < index_->blocks_.size(); }

        Record* record() const { return index_->blocks_[block_]->slots[slot_]; }

        // Makes `record`, which must have the same key, the key's newest record.
        void replace(Record* record) { index_->blocks_[block_]->slots[slot_] = record; }

        void next() {
            ++slot_;
            if (slot_ < index_->blocks_[block_]->count) return;
            slot_ = 0;
            ++block_;
        }

      private:
        friend class KeyIndex;
        Cursor(KeyIndex* index, std::size_t block, std::uint32_t slot)
            : index_(index), block_(block), slot_(slot) {}
        KeyIndex* index_;
        std::size_t block_;
        std::uint32_t slot_;
    };

    // Returns a cursor on the first key that is not less than `key`.
    Cursor lower_bound(std::string_view key) const;

    Cursor begin() const { return lower_bound({}); }

    // Returns a cursor on the key's record, or an invalid cursor.
    Cursor find(std::string_view key) const;

    // Adds a record whose key is not in the index. `at` must be the lower_bound() of that key.
    void insert(Cursor at, Record* record);

    // Removes the key at a valid cursor, without freeing its record.
    void erase(Cursor at);

    std::size_t size() const { return size_; }

    // These three load a snapshot, whose keys ascend. last() and replace_last() require a non-empty index.
    Record* last() const { return blocks_.back()->slots[blocks_.back()->count - 1]; }
    void replace_last(Record* record) { blocks_.back()->slots[blocks_.back()->count - 1] = record; }
    void append(Record* record) { insert({this, blocks_.size(), 0}, record); }

  private:
    static constexpr std::uint32_t kSlots = 126;
    struct Block {
        std::array<Record*, kSlots> slots;
        std::uint32_t count = 0;
    };

    // Splits the full block at `at`, and updates `at` to the same position among the keys.
    void split(Cursor& at);

    // Merges two nearly empty blocks, such as a mass deletion leaves behind.
    void merge_with_next(std::size_t block);

    std::vector<std::unique_ptr<Block>> blocks_;
    std::size_t size_ = 0;
};

}  // namespace outrider::store
