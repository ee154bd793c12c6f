// Writes and reads messages between peers as bytes on a connection. Pure.
//
//    0   4  length of the payload, little-endian, 1 to kPeerFrameBytesMax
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

// Bounds a payload. It is large enough for raft::Options::message_bytes_max, one more command, and overhead.
inline constexpr std::size_t kPeerFrameBytesMax = std::size_t{8} << 20;

// Appends a header and `payload` to `out`. The payload must have 1 to kPeerFrameBytesMax bytes.
void append_frame(std::string_view payload, std::string& out);

// Completes a frame that was serialized in place. The caller has reserved kPeerFrameHeaderBytes at offset
// `at` of `out`, and has appended the payload.
void seal_frame(std::string& out, std::size_t at);

// Splits a byte stream into payloads.
class FrameReader {
  public:
    explicit FrameReader(std::size_t payload_max = kPeerFrameBytesMax) : payload_max_(payload_max) {}
    void set_payload_max(std::size_t bytes) { payload_max_ = bytes; }  // applies to later frames

    // Accepts input of any size. The bytes must stay valid, and add() must not be called again, until next()
    // returns nothing.
    void add(std::string_view bytes);

    // Returns the next payload, or nothing if more input is needed. The payload is valid until the next add()
    // or next(). After a wrong length or checksum, this and every later call returns an error.
    Result<std::optional<std::string_view>> next();

  private:
    std::string pending_;     // an incomplete frame
    std::string_view input_;  // added but not yet parsed

    // The bytes of pending_ that the last next() returned, and that the following one drops.
    std::size_t used_ = 0;

    std::string error_;
    std::size_t payload_max_;
};

}  // namespace outrider::node
