// Turns messages into bytes (control/proto/swim.proto) and back. Pure.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "control/swim/message.h"

namespace outrider::swim {

std::string encode(const Message& message, Instant now);
// Returns nothing unless every field is within its bounds. All strings are then printable ASCII, and any
// member or mark fits a datagram.
std::optional<Message> decode(std::string_view bytes, Instant now);

// A message needs at most kEnvelopeBytesMax, and bytes_max() for each member and mark.
inline constexpr std::size_t kEnvelopeBytesMax = 48;
std::size_t bytes_max(const Member& member);
std::size_t bytes_max(const Mark& mark);

std::string to_bytes(Id id);
Id id_of(std::string_view sixteen_bytes);

}  // namespace outrider::swim
