// An in-memory filter that says which packs of an archive (local/archive.h) may contain a key, so that a new
// key needs no disk read. Like a Bloom filter, this filter has false positives but no false negatives. The
// archive keeps nothing else about a key in memory.
//
// Each pack gets a small number, its slot. The top bits of a hash choose a bucket. An item in that bucket has
// 16 other bits of the hash, and the pack's slot. With 8.64 million keys and the default max_memory, one new
// key in 500 is a false positive.
//
// Invariants
//   * candidates() names every pack that has the hash, and no removed pack.
//   * The slot of a removed pack is reused only after a whole pass of sweep() has deleted its items.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

#include "base/units.h"
#include "filters/idempotency/stores/local/pack_format.h"

namespace outrider::idempotency {

class PackFilter {
  public:
    using Slot = std::uint16_t;
    static constexpr std::size_t kSlots = 65'536;

    // This is the memory that one item costs. The item itself has four bytes; the rest is spare capacity, and
    // gaps that the allocator leaves.
    static constexpr std::uint64_t kItemBytes = 6;

    // The empty buckets take at most a 25th of `max_memory`, and are not allocated until they are needed.
    // `items_expected` reserves memory for that many hashes.
    explicit PackFilter(Bytes max_memory, std::uint64_t items_expected = 0);

    std::size_t free_slots() const { return kSlots - slots_.size() + free_.size(); }

    // Adds the hashes in two sections of a pack's index, and returns the pack's slot. free_slots() must not
    // be 0.
    Slot add(std::uint64_t pack_id, const IndexWords& keys, const IndexWords& holders);

    // Hides a pack from candidates() at once. sweep() frees the pack's items and its slot later.
    void remove(Slot slot);

    // Returns the ids of the packs that may contain `hash`, which is an index_hash().
    std::vector<std::uint64_t> candidates(std::uint64_t hash) const;

    // Returns true while the caller should call sweep().
    bool wants_sweep() const;

    // Deletes the items of removed packs from the next few buckets. A call takes less than a millisecond.
    void sweep();

    // Returns an estimate of the filter's memory.
    std::uint64_t bytes() const;

  private:
    struct Item {
        std::uint16_t tag = 0;
        Slot slot = 0;
    };
    struct SlotState {
        std::uint64_t pack_id = 0;
        std::uint32_t items = 0;
        bool removed = false;
    };

    std::size_t bucket_of(std::uint64_t hash) const { return hash >> (64 - bucket_bits_); }
    static std::uint16_t tag_of(std::uint64_t hash) {
        return static_cast<std::uint16_t>(hash >> kPackOffsetBits);
    }
    void insert(const IndexWords& words, Slot slot);

    unsigned bucket_bits_;
    std::vector<std::vector<Item>> buckets_;
    std::vector<SlotState> slots_;
    std::uint64_t live_items_ = 0;

    // The slot of a removed pack goes through these three lists in turn.
    std::vector<Slot> removed_;
    std::vector<Slot> sweeping_;
    std::vector<Slot> free_;

    // Counts the items of the slots in removed_.
    std::uint64_t removed_items_ = 0;

    // The next sweep() begins at this bucket.
    std::size_t next_bucket_ = 0;
};

}  // namespace outrider::idempotency
