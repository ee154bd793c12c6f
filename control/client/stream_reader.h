// Splits an API stream (one JSON object per line) into lines. Input may arrive in pieces of any size. Pure.
//
// Invariants
//   * The buffer never exceeds line_bytes_max. A longer line is an error, and so is everything after it.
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

    void add(std::string_view bytes);
    // Returns the next line, if any. The view is valid until the next call of add() or next().
    Result<std::optional<std::string_view>> next();

    std::size_t kept() const { return pending_.size() - consumed_; }

  private:
    const std::size_t line_bytes_max_;
    std::string pending_;
    std::size_t consumed_ = 0;  // offset into pending_
    std::size_t scanned_ = 0;   // no LF before this offset
    bool too_long_ = false;
};

}  // namespace outrider::client
