// A bump allocator for the short-lived text of one request. Pieces are allocated one by one, and
// reset() frees them all. The first block is reused, so a request whose text fits into kBlock
// bytes allocates nothing.
#pragma once

#include <algorithm>
#include <initializer_list>
#include <memory>
#include <string_view>
#include <vector>

namespace outrider {

class Arena {
  public:
    static constexpr std::size_t kBlock = 768;

    // Returns `size` bytes that are neither initialized nor aligned. They are valid until reset().
    char* take(std::size_t size) {
        if (size > free_bytes_) return take_slow(size);
        char* out = next_;
        next_ += size;
        free_bytes_ -= size;
        return out;
    }

    // Returns a copy that is valid until reset().
    std::string_view copy(std::string_view s) { return join({s}); }

    // Returns the concatenation of `parts`, which is valid until reset().
    std::string_view join(std::initializer_list<std::string_view> parts) {
        std::size_t total = 0;
        for (const std::string_view part : parts)
            total += part.size();
        char* const out = take(total);
        char* at = out;
        for (const std::string_view part : parts)
            at = std::copy(part.begin(), part.end(), at);  // unlike memcpy, accepts null
        return {out, total};
    }

    // Invalidates every pointer and view that the arena has returned.
    void reset() {
        if (!overflow_.empty()) overflow_.clear();
        next_ = first_block_.get();
        free_bytes_ = first_block_ ? kBlock : 0;
    }

  private:
    char* take_slow(std::size_t size) {
        if (!first_block_) {
            first_block_ = std::make_unique_for_overwrite<char[]>(kBlock);
            next_ = first_block_.get();
            free_bytes_ = kBlock;
            if (size <= free_bytes_) return take(size);
        }
        overflow_.push_back(std::make_unique_for_overwrite<char[]>(size));
        return overflow_.back().get();
    }

    std::unique_ptr<char[]> first_block_;

    // Each piece that does not fit into the first block has its own allocation.
    std::vector<std::unique_ptr<char[]>> overflow_;

    char* next_ = nullptr;
    std::size_t free_bytes_ = 0;
};

}  // namespace outrider
