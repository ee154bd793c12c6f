// Buffers the part of a shared response body that some readers have not consumed yet. Pure.
//
// Positions count from the body's first byte. What lies before begin() is gone: a reader that still needs it
// has fallen behind.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>

namespace outrider::proxy {

class SharedBody {
  public:
    std::uint64_t begin() const { return begin_; }
    std::uint64_t end() const { return begin_ + (text_.size() - dropped_); }
    std::size_t size() const { return text_.size() - dropped_; }

    void append(std::string_view bytes) { text_.append(bytes); }
    // Returns at most `max_bytes` from `position`, which lies from begin() to end(). The view is valid until
    // the next change.
    std::string_view from(std::uint64_t position, std::size_t max_bytes) const {
        return std::string_view(text_).substr(dropped_ + static_cast<std::size_t>(position - begin_),
                                              max_bytes);
    }
    // Forgets what lies before `position`.
    void drop_before(std::uint64_t position) {
        if (position <= begin_) return;
        const std::uint64_t to = std::min(position, end());
        dropped_ += static_cast<std::size_t>(to - begin_);
        begin_ = to;
        if (dropped_ == text_.size()) {
            text_.clear();
            dropped_ = 0;
        } else if (dropped_ >= kMoveAt) {  // rarely: erase() moves the rest
            text_.erase(0, dropped_);
            dropped_ = 0;
        }
    }

  private:
    static constexpr std::size_t kMoveAt = std::size_t{256} << 10;
    std::string text_;
    std::size_t dropped_ = 0;  // bytes of text_ before begin_
    std::uint64_t begin_ = 0;
};

}  // namespace outrider::proxy
