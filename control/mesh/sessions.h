// Keeps track of which process each member is now, and reads its datagrams. Pure: the caller has the socket, the names and the time.
//
// A payload is sealed for one process, by its id. This is how members learn ids:
//
//     Ping                   names no receiver. It is answered by an Ack
//     Ack{answers, name}     names its receiver, and the counter of the datagram that it answers. It brings its sender's id
//     Payload                names its receiver. It counts only from the process that the last Ack came from
//
// A member restarts: its peers still seal for the process before. The new process answers such a datagram with an Ack, too. Whoever learns
// a new id answers with an Ack of its own, so that both ends know each other. A payload from an unknown process is answered by a Ping.
//
// Invariants:
//   * A payload is taken once, and only by the process that it was sealed for
//   * Only an Ack that answers a newer datagram than the Ack before brings an id. So a recorded Ack never brings back an older process
//   * There is one session for each member, with at most kWaitingMax payloads: nothing grows with what arrives
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "control/mesh/sealing.h"
#include "control/mesh/window.h"

namespace outrider::mesh {

class Sessions {
  public:
    // For a member whose id is not known. A further payload takes the place of the oldest.
    static constexpr std::size_t kWaitingMax = 4;

    // `id`: kIdSize random bytes that no other process has or will have.
    Sessions(std::string name, std::string secret, std::string id)
        : name_(std::move(name)), secret_(std::move(secret)), id_(std::move(id)) {}
    // Moved only: a copy would use the same nonces again.
    Sessions(Sessions&&) = default;
    Sessions& operator=(Sessions&&) = default;

    // Another member. Datagrams from others do nothing.
    void add(const std::string& member) { sessions_[member]; }
    // For any member.
    std::string ping();
    // The datagram to send now. While the id of `to` is not known, this is a Ping, and the payload waits for the Ack.
    std::string send(const std::string& to, std::string_view payload);

    struct Received {
        std::string_view dropped{};            // the reason; empty: none
        std::string_view from{};               // the member, for an answer or a payload
        bool answered = false;                 // `from` can be reached where this datagram came from
        bool returned = false;                 // a replaced process still runs
        std::optional<std::string> payload{};  // from `from`
        std::vector<std::string> replies{};    // to where this datagram came from, in this order
    };
    Received receive(std::string_view datagram);

    // Payloads that gave way to newer ones before their receiver's id was known.
    std::uint64_t replaced() const { return replaced_; }

  private:
    struct Session {
        std::string id;              // empty: not known
        std::string former;          // the id before
        Window window;               // of `id`
        std::uint64_t answered = 0;  // our newest counter that an Ack answered
        std::deque<std::string> waiting;
    };

    std::string seal_next(std::string_view receiver, Kind kind, std::string_view body);
    std::string ack(const Opened& datagram);
    Received on_ack(const Opened& datagram, std::string_view body);

    std::string name_;
    std::string secret_;
    std::string id_;
    std::uint64_t counter_ = 0;
    std::uint64_t replaced_ = 0;
    std::map<std::string, Session, std::less<>> sessions_;  // by the member's name
};

}  // namespace outrider::mesh
