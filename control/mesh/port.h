// The port of gossip: encrypted datagrams by UDP, and on the same number one question and its answer for each TCP connection.
//
// No callback comes from within a call of Port, or after its end. No callback may destroy it. After its end the loop has to turn once more.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/uv/acceptor.h"
#include "base/uv/udp_socket.h"
#include "control/mesh/envelopes.h"

namespace outrider::mesh {

class Port {
  public:
    // A further connection ends the oldest one of its direction, strangers first. So they cannot keep members out.
    static constexpr std::size_t kConnectionsMax = 128;
    static constexpr Duration kAnswerWithin = std::chrono::seconds(10);

    struct Handlers {
        std::function<void(const uv::SocketAddress& from, const Envelopes::Letter& letter)> on_letter;
        std::function<std::string(std::string_view question)> answer;
    };
    struct Outcome {
        bool refused = false;                  // nobody listens
        std::optional<std::string> process{};  // the id of who greeted
        std::optional<std::string> answer{};
    };
    using Done = std::function<void(const Outcome&)>;

    Port(uv::Loop& loop, std::vector<std::string> keys, Handlers handlers);
    ~Port();
    // Returns the port's number.
    Result<std::uint16_t> open(const uv::SocketAddress& address);
    const std::string& id() const { return envelopes_.id(); }

    // `body` has at most Envelopes::kBodyMax bytes.
    void send(const uv::SocketAddress& to, std::string_view receiver, std::string_view body);
    // Without a question the call ends after the greeting. `done` is called once.
    void call(const uv::SocketAddress& to, std::optional<std::string> question, Duration timeout, Done done);

    // Counts a datagram or a connection that was of no use. `reason` is a literal.
    void drop(std::string_view reason) { ++dropped_[reason]; }
    const std::map<std::string_view, std::uint64_t>& dropped() const { return dropped_; }

  private:
    class Connection;
    void on_datagram(const uv::SocketAddress& from, std::string_view datagram);
    Connection& add_connection(Done done, Duration timeout);

    uv::Loop& loop_;
    const Handlers handlers_;
    Envelopes envelopes_;
    std::unique_ptr<uv::UdpSocket> socket_;
    uv::Acceptor* acceptor_ = nullptr;
    std::vector<Connection*> connections_;  // oldest first; each deletes itself
    std::map<std::string_view, std::uint64_t> dropped_;
    Instant silent_until_{};  // no warning of keys before
};

}  // namespace outrider::mesh
