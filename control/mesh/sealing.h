// Encrypts ("seals") and decrypts ("opens") one datagram. Pure, except for new_id(). A datagram has these
// parts, with their sizes in bytes:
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
inline constexpr std::size_t kNumberSize = 8;
inline constexpr std::size_t kHeadSize = 1 + kIdSize + kNumberSize;
inline constexpr std::size_t kTagSize = 16;
inline constexpr std::size_t kContentMax = kDatagramMax - kHeadSize - kTagSize;

// A datagram that no secret opens is dropped with this reason.
inline constexpr std::string_view kNotDecrypted = "not_decrypted";

// The content starts with the receiver's id (or kAnyReceiver) and a Kind. The distinct kinds let gossip and
// leadership share a secret.
enum class Kind : char {
    kPing = 1,
    kAck,
    kPayload,
    kGossip,
    kHello,
    kChunk,
    kLastChunk,
    kNotice,
    kAddresses
};
inline constexpr std::string_view kAnyReceiver{"\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0", kIdSize};

// Draws kIdSize cryptographically random bytes.
std::string new_id();

struct Opened {
    std::string sender;  // the sender's id
    std::uint64_t counter = 0;
    std::string content;
};

// Returns the datagram for `content`, which has at most kContentMax bytes. `sender` is the id of this
// process. `counter` must never repeat for one id.
std::string seal(std::string_view secret, std::string_view sender, std::uint64_t counter,
                 std::string_view content);

// Returns nullopt unless a holder of `secret` made exactly this datagram. The caller must
// detect replays (window.h).
std::optional<Opened> open(std::string_view secret, std::string_view datagram);

// Appends `number` as kNumberSize big-endian bytes.
void append_number(std::string& out, std::uint64_t number);

// Reads a big-endian number of at most kNumberSize bytes.
std::uint64_t read_number(std::string_view bytes);

}  // namespace outrider::mesh
