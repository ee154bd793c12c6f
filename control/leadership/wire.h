// Election messages as bytes, and statuses as text (control/proto/leadership.proto).
#pragma once

#include <optional>
#include <span>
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

// Makes a record for the quorum from a JSON object. Its first field, "proof", has one HMAC for each secret.
// An HMAC covers the lease, all other fields, and the key, which names prefix, group and partition.
std::string with_proof(std::span<const std::string> secrets, std::string_view key, std::int64_t lease,
                       std::string_view object);
// Returns true if with_proof() made `record` for this key and lease, with at least one of these secrets.
bool is_proven(std::span<const std::string> secrets, std::string_view key, std::int64_t lease,
               std::string_view record);

}  // namespace outrider::leadership
