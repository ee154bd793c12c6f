// A minimal HTTP/1.1 parser that only finds where messages end. Use it only with known, well-behaved peers.
//
// It accepts input that Outrider must reject. It exists so that the benchmarks do not depend on the code that
// they measure.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string_view>

namespace outrider::bench {

// Returns the length of the headers, including the empty line, or 0 if they are still incomplete.
std::size_t head_length(std::string_view bytes);

// What a message's headers say about the body and the connection.
struct Fields {
    bool has_length = false;
    std::uint64_t length = 0;
    bool chunked = false;
    bool close = false;     // Connection: close
    bool replayed = false;  // Idempotent-Replayed: true
};
Fields read_fields(std::string_view head);

// Finds the end of one body, which may arrive in pieces of any size.
class Body {
  public:
    void start_length(std::uint64_t bytes);
    void start_chunked();
    void start_until_close();

    // Consumes the leading bytes that belong to the body, and returns their number.
    std::size_t take(std::string_view bytes);
    bool done() const { return state_ == State::kDone; }
    bool failed() const { return state_ == State::kFailed; }
    bool until_close() const { return state_ == State::kUntilClose; }

  private:
    enum class State : std::uint8_t {
        kDone,
        kLength,
        kUntilClose,
        kChunkSize,       // hex digits
        kChunkExtension,  // up to the line's end
        kChunkData,
        kChunkEnd,      // CRLF after the data
        kTrailerStart,  // start of a line
        kTrailerLine,
        kFailed,
    };
    void take_framing(char c);

    State state_ = State::kDone;
    std::uint64_t left_ = 0;
};

}  // namespace outrider::bench
