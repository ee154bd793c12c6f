// Writes and reads messages between peers as bytes on a connection. Pure.
//
//    0   4  length of the payload, little-endian, 1 to kFrameBytesMax
//    4   4  check: the low 32 bits of XXH3_64(payload, seed 0)
//    8   …  payload: a control.node.Frame (control/proto/node.proto)
//
// The check exists because TCP's checksum misses about one damaged segment in ten million, and consensus acts
// on these bytes. The length is validated before any buffering, so a stray client costs only a few bytes.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>

#include "base/result.h"

namespace outrider::node {

inline constexpr std::size_t kPeerFrameHeaderBytes = 8;
// Fits Options::message_bytes_max of consensus, one more command, and overhead.
inline constexpr std::size_t kPeerFrameBytesMax = std::size_t{8} << 20;

// Appends the frame's header and payload. The payload is not empty and at most kPeerFrameBytesMax.
void append_frame(std::string_view payload, std::string& out);
// Writes the header at `at`, where kPeerFrameHeaderBytes are reserved. The payload is the rest of `out`.
void seal_frame(std::string& out, std::size_t at);

// Splits a byte stream into payloads.
class FrameReader {
  public:
    explicit FrameReader(std::size_t payload_max = kPeerFrameBytesMax) : payload_max_(payload_max) {}
    void set_payload_max(std::size_t bytes) { payload_max_ = bytes; }  // applies to later frames
    // Accepts input of any size. The bytes must stay valid, and add() must not be called again, until next()
    // returns nothing.
    void add(std::string_view bytes);
    // Returns a payload, nothing if more input is needed, or a sticky error. A payload is valid until the
    // next call of add() or next().
    Result<std::optional<std::string_view>> next();

  private:
    std::string pending_;     // an incomplete frame
    std::string_view input_;  // added but not yet parsed
    std::size_t used_ = 0;    // of pending_, to be dropped
    std::string error_;
    std::size_t payload_max_;
};

}  // namespace outrider::node
