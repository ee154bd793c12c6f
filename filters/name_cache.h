// Caches the classification of header names, which most requests repeat.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <string_view>

#include <xxhash.h>

namespace outrider::filters {

// Returns kClassify(name), which must depend only on `name`. Each thread keeps its recent results.
template <auto kClassify>
auto cached_by_name(std::string_view name) {
    constexpr std::size_t kNameMax = 46;
    if (name.empty() || name.size() > kNameMax) return kClassify(name);

    // An entry holds the whole name, so that a hash collision cannot cause a credential to be classified as
    // another header.
    struct Entry {
        std::array<char, kNameMax> name{};
        std::uint8_t size = 0;
        decltype(kClassify(std::string_view())) result{};
    };
    constexpr std::size_t kBuckets = 64;
    constexpr std::size_t kEntriesPerBucket = 4;
    thread_local std::array<std::array<Entry, kEntriesPerBucket>, kBuckets> buckets{};
    auto& bucket = buckets[XXH3_64bits(name.data(), name.size()) % buckets.size()];
    for (const Entry& known : bucket) {
        if (name == std::string_view(known.name.data(), known.size)) return known.result;
    }

    // The new entry evicts the oldest one of its bucket.
    std::shift_right(bucket.begin(), bucket.end(), 1);
    Entry& newest = bucket.front();
    newest = {.size = static_cast<std::uint8_t>(name.size()), .result = kClassify(name)};
    name.copy(newest.name.data(), name.size());
    return newest.result;
}

}  // namespace outrider::filters
