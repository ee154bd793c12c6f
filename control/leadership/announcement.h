// An announcement tells the other members how to reach a member's guarded listener. It travels together with
// that listener's address: in a Propose, in the control plane's leader record, in a Kubernetes Lease, and in
// a member's status. Pure.
//
//   off           plain text
//   3fa9c107d2e4  TLS with a pre-shared key. There are six digits for each of the member's secrets
//
// A TLS client offers only one key, but two members need only one secret in common. The digits show the
// sender which of its secrets that is. They are the start of an HMAC, whose label is part of the protocol.
#pragma once

#include <cstddef>
#include <span>
#include <string>
#include <string_view>

namespace outrider::leadership {

inline constexpr std::string_view kAnnouncedPlainText = "off";
inline constexpr std::size_t kAnnouncementBytesMax = 24;

// Returns the announcement of a member that accepts TLS with these secrets, of which there are at most four.
std::string announce_secrets(std::span<const std::string> secrets);

// Returns true if the member asks for TLS. So does an announcement that is empty or unknown.
inline bool announces_tls(std::string_view announcement) {
    return announcement != kAnnouncedPlainText;
}

// Returns the first of `secrets` that the announcement lists. If it lists none, the result is the first
// secret, so that the handshake fails and reports the mismatch. `secrets` must not be empty.
const std::string& common_secret(std::string_view announcement, std::span<const std::string> secrets);

}  // namespace outrider::leadership
