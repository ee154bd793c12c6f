// Encrypts and decrypts gossip traffic, for UDP and TCP. Pure. Unlike Sessions it needs no member list: any
// holder of a key is accepted.
//
// The first key encrypts, and all keys decrypt. Objects cannot be copied, because a copy would reuse nonces.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "control/mesh/sealing.h"
#include "control/mesh/window.h"

namespace outrider::mesh {

class Envelopes {
  public:
    static constexpr std::size_t kBodyMax = kContentMax - kIdSize - 1;
    // A sender's counters are remembered until at least this many other processes were heard after it.
    static constexpr std::size_t kSendersKept = 16384;

    Envelopes(std::vector<std::string> keys, std::string id) : keys_(std::move(keys)), id_(std::move(id)) {}
    Envelopes(const Envelopes&) = delete;
    const std::string& id() const { return id_; }
    const std::vector<std::string>& keys() const { return keys_; }

    // `receiver` is an id, or kAnyReceiver.
    std::string wrap(std::string_view receiver, Kind kind, std::string_view body);

    struct Packet {
        std::string_view dropped{};  // the reason; empty: none
        std::string sender{};
        std::uint64_t counter = 0;
        // True if the packet names this process as its receiver. Any other packet may be a replay from before
        // this process started.
        bool named = false;
        Kind kind{};
        std::string body{};
    };
    Packet unwrap(std::string_view datagram);

  private:
    Window& window_of(const std::string& sender);

    const std::vector<std::string> keys_;
    const std::string id_;
    std::uint64_t counter_ = 0;
    std::map<std::string, Window> recent_, earlier_;  // by sender
};

// Implements one end of a TCP connection. The stream is a sequence of datagrams, each with a two-byte length
// prefix:
//
//     caller: Hello                     callee: Hello with its process's id
//     caller: Chunk ... LastChunk       callee: Chunk ... LastChunk
//
// Each end draws a fresh id for the connection, and counts from 1. So nothing can be replayed, dropped or
// reordered. A peer without a key can make this end buffer at most one datagram.
class Conversation {
  public:
    static constexpr std::size_t kMessageMax = 12 << 20;

    Conversation(std::vector<std::string> keys, std::string fresh_id)
        : envelopes_(std::move(keys), std::move(fresh_id)) {}

    // Both functions return the bytes to write. encode_message() needs the peer's Hello first.
    std::string encode_hello(std::string_view process);
    std::string encode_message(std::string_view message);
    // Returns why the connection must end, or nothing.
    std::string_view read(std::string_view bytes);

    // Returns the id of the peer's process, once its Hello has arrived.
    const std::optional<std::string>& process() const { return process_; }
    // Returns null until the peer's message is complete.
    const std::string* message() const { return whole_ ? &message_ : nullptr; }

  private:
    std::string frame(Kind kind, std::string_view body);
    std::string_view take(const Envelopes::Packet& packet);

    Envelopes envelopes_;
    std::string other_{kAnyReceiver};
    std::uint64_t taken_ = 0;
    bool hello_sent_ = false;
    bool whole_ = false;
    std::optional<std::string> process_;
    std::string unread_, message_;
};

}  // namespace outrider::mesh
