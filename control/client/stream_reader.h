// Splits an API stream (one JSON object per line) into lines. Input may arrive in pieces of any size. Pure.
//
// Invariants
//   * A line longer than line_bytes_max is an error, and all later input is discarded.
//   * Each line is returned once and whole, without its LF or CRLF. Empty lines are skipped.
//   * Bytes after the last LF are not a line, so a truncated stream never yields half a message.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>

#include "base/result.h"

namespace outrider::client {

class StreamReader {
  public:
    explicit StreamReader(std::size_t line_bytes_max) : line_bytes_max_(line_bytes_max) {}

    // Copies `bytes` into the buffer. To keep the buffer bounded, then call next() until it has
    // no more lines.
    void add(std::string_view bytes);

    // Returns the next complete line, or nullopt if more input is needed. Fails once a line is too long. The
    // view is valid until the next call of add() or next().
    Result<std::optional<std::string_view>> next();

    // Returns the number of bytes that next() has not consumed yet.
    std::size_t buffered_bytes() const { return pending_.size() - consumed_; }

  private:
    const std::size_t line_bytes_max_;
    std::string pending_;
    std::size_t consumed_ = 0;  // offset into pending_
    std::size_t scanned_ = 0;   // no LF before this offset
    bool too_long_ = false;
};

}  // namespace outrider::client
