// Says which packs may have a hash, so that a fresh key needs no read. This is all that an archive holds of a
// key in memory. Pure.
//
// The first bits of a hash choose a bucket. An item of that bucket has 16 further bits, and its pack's slot.
// With 8.64 million keys and the default max_memory, one fresh key in 500 finds a pack in vain.
//
// Invariants
//   * candidates() names every pack that has the hash, and no removed pack.
//   * The slot of a removed pack is reused only after a whole pass of sweep() has deleted its items.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

#include "base/units.h"
#include "filters/idempotency/local/pack_format.h"

namespace outrider::idempotency {

class PackFilter {
  public:
    using Slot = std::uint16_t;
    static constexpr std::size_t kSlots = 65'536;
    // An item has four bytes. The rest is spare capacity, and gaps that the allocator leaves.
    static constexpr std::uint64_t kItemBytes = 6;

    // The buckets take a 25th of `max_memory` at most, from the first pack on.
    explicit PackFilter(Bytes max_memory, std::uint64_t items_expected = 0);

    std::size_t free_slots() const { return kSlots - slots_.size() + free_.size(); }
    // Needs a free slot.
    Slot add(std::uint64_t pack_id, const IndexWords& keys, const IndexWords& operations);
    void remove(Slot slot);
    // Returns the ids of packs.
    std::vector<std::uint64_t> candidates(std::uint64_t hash) const;

    bool wants_sweep() const;
    // Does less than a millisecond of work.
    void sweep();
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
    // A slot goes through these three lists.
    std::vector<Slot> removed_;
    std::vector<Slot> sweeping_;
    std::vector<Slot> free_;
    std::uint64_t removed_items_ = 0;  // of removed_
    std::size_t next_bucket_ = 0;      // of the sweep
};

}  // namespace outrider::idempotency
