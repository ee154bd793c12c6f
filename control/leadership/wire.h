// Election messages as bytes (control/proto/leadership.proto).
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "control/leadership/message.h"

namespace outrider::leadership {

inline constexpr std::size_t kMessageBytesMax = 1024;
inline constexpr std::size_t kNameBytesMax = 64;      // group or member name
inline constexpr std::size_t kMembersBytesMax = 768;  // bounds Message::members, and the configuration
inline constexpr std::size_t kHostBytesMax = 45;      // the longest IPv6 address

std::string encode(const Message& message);
// Returns nothing if the bytes are malformed or a field is out of bounds.
std::optional<Message> decode(std::string_view bytes);

}  // namespace outrider::leadership
