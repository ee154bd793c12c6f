// How a datagram is encrypted. Pure, but for new_id().
//
//     format 1 | sender's id 16 | counter 8 | AES-256-GCM(content) | tag 16
//
// Each process draws its own id, and its key is HKDF-SHA256(secret, id). The nonce is the counter. So a nonce never repeats as long as
// a process counts up, also over restarts.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace outrider::mesh {

inline constexpr std::size_t kDatagramMax = 1200;  // fits every network's packets
inline constexpr std::size_t kIdSize = 16;
inline constexpr std::size_t kContentMax = kDatagramMax - 1 - kIdSize - 8 - 16;

// The content begins with the receiver's id, or with kNobody, and one of these. So gossip and leadership may share a secret.
enum class Kind : char { kPing = 1, kAck, kPayload, kGossip, kHello, kPiece, kLastPiece };
inline constexpr std::string_view kNobody{"\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0", kIdSize};

// Draws kIdSize bytes that nobody can guess.
std::string new_id();

struct Opened {
    std::string sender;  // its id
    std::uint64_t counter = 0;
    std::string content;
};

// `counter` must be another one each time. `content` has at most kContentMax bytes.
std::string seal(std::string_view secret, std::string_view sender, std::uint64_t counter,
                 std::string_view content);
// Nothing unless a holder of the secret made exactly this datagram.
std::optional<Opened> open(std::string_view secret, std::string_view datagram);

// Numbers travel with their highest byte first.
void append_number(std::string& out, std::uint64_t number);
std::uint64_t read_number(std::string_view eight_bytes);

}  // namespace outrider::mesh
