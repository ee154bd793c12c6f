// Allocates the memory of one nghttp2 session, so that an idle connection can give most of it back.
//
// nghttp2 keeps a buffer for one outgoing frame, and older versions also a table of streams with 4 KiB. Both
// get pages of their own. Its many small blocks, such as two for each header, come from lists that the
// thread's sessions share, which are faster than malloc().
#pragma once

#include <cstddef>
#include <cstdlib>
#include <memory>

#include <nghttp2/nghttp2.h>

namespace outrider::http2 {

// This object must outlive its session.
class SessionMemory {
  public:
    SessionMemory();
    SessionMemory(const SessionMemory&) = delete;
    SessionMemory& operator=(const SessionMemory&) = delete;

    nghttp2_mem allocator();

    // Returns the pages of the frame buffer to the kernel, and those of the table if it is empty. They read
    // as zeros afterwards, so nghttp2 must have nothing to send.
    void release_pages();

  private:
    void* allocate(std::size_t size);
    void* allocate_zeroed(std::size_t size);
    void* reallocate(void* block, std::size_t size);
    void release(void* block);

    char* frames() const { return pages_.get(); }
    char* table() const;

    struct Free {
        void operator()(char* pages) const { std::free(pages); }
    };
    const std::unique_ptr<char, Free> pages_;
    bool frames_taken_ = false;
    bool table_taken_ = false;
};

}  // namespace outrider::http2
