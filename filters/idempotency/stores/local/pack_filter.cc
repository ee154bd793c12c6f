#include "filters/idempotency/stores/local/pack_filter.h"

#include <algorithm>
#include <bit>

#include "base/check.h"

namespace outrider::idempotency {
namespace {

constexpr std::uint64_t kMemoryPerBucket = 1024;
constexpr std::uint64_t kFilterBucketsMax = std::uint64_t{1} << 20;
constexpr std::uint64_t kBucketBytes = 40;  // including the allocator's header
constexpr std::size_t kBucketGrowth = 8;    // items
constexpr std::size_t kSweepBuckets = 2048;
// A sweep reads every item, so a sweep starts only when it can delete enough items to be worth that cost.
constexpr std::uint64_t kLiveItemsPerRemoved = 32;
constexpr std::size_t kRemovedSlotsMax = 256;
constexpr std::size_t kPrefetchDistance = 8;

unsigned bucket_bits_for(Bytes max_memory) {
    const auto buckets = std::clamp<std::uint64_t>(max_memory.value / kMemoryPerBucket, 2, kFilterBucketsMax);
    return static_cast<unsigned>(std::bit_width(buckets)) - 1;
}

}  // namespace

PackFilter::PackFilter(Bytes max_memory, std::uint64_t items_expected)
    : bucket_bits_(bucket_bits_for(max_memory)) {
    const std::uint64_t mean = items_expected >> bucket_bits_;
    if (mean == 0) return;
    buckets_.resize(std::size_t{1} << bucket_bits_);
    for (std::vector<Item>& bucket : buckets_)
        bucket.reserve(mean + mean / 6);
}

PackFilter::Slot PackFilter::add(std::uint64_t pack_id, const IndexWords& keys, const IndexWords& holders) {
    require(free_slots() != 0, "a pack needs a free slot");
    buckets_.resize(std::size_t{1} << bucket_bits_);

    if (free_.empty()) {
        free_.push_back(static_cast<Slot>(slots_.size()));
        slots_.emplace_back();
    }
    const Slot slot = free_.back();
    free_.pop_back();

    slots_[slot] = {.pack_id = pack_id, .items = static_cast<std::uint32_t>(keys.size() + holders.size())};
    live_items_ += slots_[slot].items;
    insert(keys, slot);
    insert(holders, slot);
    return slot;
}

void PackFilter::insert(const IndexWords& words, Slot slot) {
    for (std::size_t i = 0; i < words.size(); ++i) {
        // Prefetch, because each insertion would otherwise miss the cache twice, and loading an archive
        // inserts millions of items.
        if (i + 2 * kPrefetchDistance < words.size()) {
            __builtin_prefetch(&buckets_[bucket_of(words[i + 2 * kPrefetchDistance])]);
            const std::vector<Item>& soon = buckets_[bucket_of(words[i + kPrefetchDistance])];
            __builtin_prefetch(soon.data() + soon.size());
        }

        std::vector<Item>& bucket = buckets_[bucket_of(words[i])];
        // Grow in small steps, because doubling would waste a third of the memory.
        if (bucket.size() == bucket.capacity()) bucket.reserve(bucket.size() + kBucketGrowth);
        bucket.push_back({.tag = tag_of(words[i]), .slot = slot});
    }
}

void PackFilter::remove(Slot slot) {
    slots_[slot].removed = true;
    live_items_ -= slots_[slot].items;
    removed_items_ += slots_[slot].items;
    removed_.push_back(slot);
}

std::vector<std::uint64_t> PackFilter::candidates(std::uint64_t hash) const {
    std::vector<std::uint64_t> packs;
    if (buckets_.empty()) return packs;
    const std::uint16_t tag = tag_of(hash);
    for (const Item item : buckets_[bucket_of(hash)]) {
        if (item.tag != tag || slots_[item.slot].removed) continue;
        // The items of one pack are adjacent, so comparing with the last entry is enough to skip duplicates.
        const std::uint64_t id = slots_[item.slot].pack_id;
        if (packs.empty() || packs.back() != id) packs.push_back(id);
    }
    return packs;
}

bool PackFilter::wants_sweep() const {
    return !sweeping_.empty() || removed_.size() >= kRemovedSlotsMax ||
           removed_items_ * kLiveItemsPerRemoved > live_items_;
}

void PackFilter::sweep() {
    if (sweeping_.empty()) {
        sweeping_.swap(removed_);
        removed_items_ = 0;
        next_bucket_ = 0;
    }

    const std::size_t end = std::min(next_bucket_ + kSweepBuckets, buckets_.size());
    for (; next_bucket_ < end; ++next_bucket_) {
        std::vector<Item>& bucket = buckets_[next_bucket_];
        std::erase_if(bucket, [this](Item item) { return slots_[item.slot].removed; });
        if (bucket.capacity() > bucket.size() + 3 * kBucketGrowth) bucket.shrink_to_fit();
    }

    if (next_bucket_ < buckets_.size()) return;
    free_.insert(free_.end(), sweeping_.begin(), sweeping_.end());
    sweeping_.clear();
}

std::uint64_t PackFilter::bytes() const {
    return buckets_.size() * kBucketBytes + live_items_ * kItemBytes;
}

}  // namespace outrider::idempotency
