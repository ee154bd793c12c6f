// Election messages as bytes, and statuses as text (control/proto/leadership.proto).
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "control/leadership/member_status.h"
#include "control/leadership/message.h"

namespace outrider::leadership {

inline constexpr std::size_t kMessageBytesMax = 1024;
inline constexpr std::size_t kNameBytesMax = 64;      // group or member name
inline constexpr std::size_t kMembersBytesMax = 768;  // bounds Message::members, and the configuration
inline constexpr std::size_t kHostBytesMax = 45;      // the longest IPv6 address

std::string encode(const Message& message);
// Returns nothing if the bytes are malformed or a field is out of bounds.
std::optional<Message> decode(std::string_view bytes);

// The quorum keeps a status as JSON, because operators read its keys with etcdctl.
std::string status_to_json(const MemberStatus& status);
// Returns nothing if the text is malformed or a field is out of bounds. Unknown fields are ignored.
std::optional<MemberStatus> status_from_json(std::string_view text);

}  // namespace outrider::leadership
