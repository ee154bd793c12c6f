// Encrypts and decrypts one datagram. Pure, except for new_id().
//
//     format 1 | sender's id 16 | counter 8 | AES-256-GCM(content) | tag 16
//
// Each process draws its own id, and its key is HKDF-SHA256(secret, id). The nonce is the counter. So a
// process that counts up never reuses a nonce with the same key, even across restarts.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace outrider::mesh {

inline constexpr std::size_t kDatagramMax = 1200;  // fits every network's packets
inline constexpr std::size_t kIdSize = 16;
inline constexpr std::size_t kContentMax = kDatagramMax - 1 - kIdSize - 8 - 16;

// The content starts with the receiver's id (or kAnyReceiver) and a Kind. The distinct kinds let gossip and
// leadership share a secret.
enum class Kind : char { kPing = 1, kAck, kPayload, kGossip, kHello, kChunk, kLastChunk, kNotice };
inline constexpr std::string_view kAnyReceiver{"\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0", kIdSize};

// Draws kIdSize cryptographically random bytes.
std::string new_id();

struct Opened {
    std::string sender;  // the sender's id
    std::uint64_t counter = 0;
    std::string content;
};

// `counter` must never repeat. `content` has at most kContentMax bytes.
std::string seal(std::string_view secret, std::string_view sender, std::uint64_t counter,
                 std::string_view content);
// Returns nothing unless a holder of the secret made exactly this datagram.
std::optional<Opened> open(std::string_view secret, std::string_view datagram);

// Numbers are big-endian.
void append_number(std::string& out, std::uint64_t number);
std::uint64_t read_number(std::string_view eight_bytes);

}  // namespace outrider::mesh
