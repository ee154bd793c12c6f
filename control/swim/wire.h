// Encodes and decodes the gossip messages (control/proto/swim.proto). Pure.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "control/swim/message.h"

namespace outrider::swim {

// The times of marks are encoded as durations from `now`.
std::string encode(const Message& message, Instant now);

// Returns nullopt if the bytes are malformed or a field is out of bounds. In a result, all strings are
// printable ASCII, and each member or mark fits a datagram. The times of marks count from `now`.
std::optional<Message> decode(std::string_view bytes, Instant now);

// An encoded message has at most kEnvelopeBytesMax bytes, plus bytes_max() for each of its members and marks.
inline constexpr std::size_t kEnvelopeBytesMax = 48;
std::size_t bytes_max(const Member& member);
std::size_t bytes_max(const EndpointMark& mark);

// These convert between an Id and its 16 big-endian bytes, which is a process's id in control/mesh.
std::string to_bytes(Id id);
Id id_of(std::string_view sixteen_bytes);

}  // namespace outrider::swim
