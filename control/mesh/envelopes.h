// Seals and opens what gossip sends, by UDP and by TCP. Pure. Unlike Sessions it needs no list of members: any holder of a key is heard.
//
// The first key encrypts, and all keys decrypt. Objects cannot be copied: a copy would use the same nonces again.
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

    // `receiver`: an id, or kNobody.
    std::string wrap(std::string_view receiver, Kind kind, std::string_view body);

    struct Letter {
        std::string_view dropped{};  // the reason; empty: none
        std::string sender{};
        std::uint64_t counter = 0;
        // It names this process. Otherwise it names nobody, and may be a recording from before this process started.
        bool named = false;
        Kind kind{};
        std::string body{};
    };
    Letter unwrap(std::string_view datagram);

  private:
    Window& window_of(const std::string& sender);

    const std::vector<std::string> keys_;
    const std::string id_;
    std::uint64_t counter_ = 0;
    std::map<std::string, Window> recent_, earlier_;  // by sender
};

// One end of a TCP connection. The bytes are datagrams, each behind two bytes with its length:
//
//     caller: Hello                     callee: Hello with its process's id
//     caller: Piece ... LastPiece       callee: Piece ... LastPiece
//
// Each end draws an id for this one connection, and counts from 1. So nothing can be replayed, left out or reordered, and a
// stranger can make this end hold one datagram at most.
class Conversation {
  public:
    static constexpr std::size_t kMessageMax = 12 << 20;

    Conversation(std::vector<std::string> keys, std::string fresh_id)
        : envelopes_(std::move(keys), std::move(fresh_id)) {}

    // Both return the bytes to write. say() needs the other end's greeting.
    std::string greet(std::string_view process);
    std::string say(std::string_view message);
    // Returns why the connection must end, or nothing.
    std::string_view read(std::string_view bytes);

    // The id of the process at the other end, once its greeting is there.
    const std::optional<std::string>& process() const { return process_; }
    // Null until the other end's message is whole.
    const std::string* message() const { return whole_ ? &message_ : nullptr; }

  private:
    std::string frame(Kind kind, std::string_view body);
    std::string_view take(const Envelopes::Letter& letter);

    Envelopes envelopes_;
    std::string other_{kNobody};
    std::uint64_t taken_ = 0;
    bool greeted_ = false;
    bool whole_ = false;
    std::optional<std::string> process_;
    std::string unread_, message_;
};

}  // namespace outrider::mesh
