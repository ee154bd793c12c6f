#include "base/http2/session_memory.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <utility>

#include <malloc.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/check.h"

namespace outrider::http2 {
namespace {

// The buffer has room for a frame's header, its padding length and its payload.
constexpr std::size_t kFrameBufferBytes = 9 + 1 + 16'384;
constexpr std::size_t kTableBytes = 4096;

std::size_t page_size() {
    static const auto size = static_cast<std::size_t>(::sysconf(_SC_PAGESIZE));
    return size;
}

// The table follows the frame buffer directly, so the two share no page unless pages are larger than 4 KiB.
constexpr std::size_t kTableOffset = (kFrameBufferBytes / kTableBytes + 1) * kTableBytes;

std::size_t pages_bytes() {
    return ((kTableOffset + kTableBytes - 1) / page_size() + 1) * page_size();
}

// Keeps freed blocks of malloc() for reuse, in one list for each size. malloc()'s own cache holds only seven
// of a size, and the headers of one request take more.
class SmallBlocks {
  public:
    ~SmallBlocks() {
        for (Block* first : lists_) {
            while (first != nullptr)
                std::free(std::exchange(first, first->next));
        }
    }

    void* take(std::size_t size) {
        const std::size_t list = (size + kStep - 1) / kStep;
        if (!kEnabled || list == 0 || list >= lists_.size()) return std::malloc(size);
        Block* const block = lists_[list];
        if (block == nullptr) return std::malloc(list * kStep);
        lists_[list] = block->next;
        --count_;
        return block;
    }

    void give(void* block) {
        const std::size_t list = ::malloc_usable_size(block) / kStep;
        if (!kEnabled || list == 0 || list >= lists_.size() || count_ == kBlocksMax) {
            std::free(block);
            return;
        }
        lists_[list] = new (block) Block{lists_[list]};
        ++count_;
    }

  private:
#ifdef __SANITIZE_ADDRESS__
    static constexpr bool kEnabled = false;  // reuse would hide a use after free
#else
    static constexpr bool kEnabled = true;
#endif
    static constexpr std::size_t kStep = 16;
    static constexpr std::size_t kBlocksMax = 1024;

    struct Block {
        Block* next;
    };
    std::array<Block*, 256 / kStep + 1> lists_{};
    std::size_t count_ = 0;
};

thread_local SmallBlocks small_blocks;

}  // namespace

SessionMemory::SessionMemory() : pages_(static_cast<char*>(std::aligned_alloc(page_size(), pages_bytes()))) {
    require(pages_ != nullptr, "memory for an HTTP/2 session");
}

char* SessionMemory::table() const {
    return pages_.get() + kTableOffset;
}

nghttp2_mem SessionMemory::allocator() {
    return {
        .mem_user_data = this,
        .malloc = [](std::size_t size,
                     void* self) { return static_cast<SessionMemory*>(self)->allocate(size); },
        .free = [](void* block, void* self) { static_cast<SessionMemory*>(self)->release(block); },
        .calloc = [](std::size_t count, std::size_t size,
                     void* self) { return static_cast<SessionMemory*>(self)->allocate_zeroed(count * size); },
        .realloc = [](void* block, std::size_t size,
                      void* self) { return static_cast<SessionMemory*>(self)->reallocate(block, size); }};
}

// A new session allocates its frame buffer before it can receive a header of the same size.
void* SessionMemory::allocate(std::size_t size) {
    if (size != kFrameBufferBytes || frames_taken_) return small_blocks.take(size);
    frames_taken_ = true;
    return frames();
}

void* SessionMemory::allocate_zeroed(std::size_t size) {
    if (size != kTableBytes || table_taken_) return std::calloc(1, size);
    table_taken_ = true;
    return std::memset(table(), 0, size);
}

void* SessionMemory::reallocate(void* block, std::size_t size) {
    if (block == nullptr) return allocate(size);
    require(block != frames() && block != table(), "nghttp2 resizes neither its frame buffer nor its table");
    return std::realloc(block, size);
}

void SessionMemory::release(void* block) {
    if (block == table()) std::memset(block, 0, kTableBytes);
    if (block != nullptr && block != frames() && block != table()) small_blocks.give(block);
}

void SessionMemory::release_pages() {
    const bool needs_table = table_taken_ && std::any_of(table(), table() + kTableBytes, std::identity());
    const std::size_t bytes = needs_table ? kTableOffset / page_size() * page_size() : pages_bytes();
    ::madvise(pages_.get(), bytes, MADV_DONTNEED);
}

}  // namespace outrider::http2
