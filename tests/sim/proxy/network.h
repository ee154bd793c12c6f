// Simulates TCP between the sidecar and scripted peers, as a program sees it on Linux.
//
// Invariants:
//   * each direction preserves order and has a random delay, so a FIN and a request can cross
//   * bytes that reach a closed end cause a reset, and so does a close with unread bytes
//   * the sidecar reads the bytes that came before a reset, and one system call consumes the reset's error
//   * sockets and peers live as long as the network, and descriptors are never reused
#pragma once

#include <cstddef>
#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/uv/tcp_stream.h"
#include "tests/sim/proxy/world.h"

namespace outrider::sim_proxy {

class Socket;

// A peer is the scripted end of one connection. It does not get callbacks after it has closed or reset that
// end.
class Peer {
  public:
    virtual ~Peer() = default;
    virtual void on_bytes(std::string_view bytes) = 0;

    // The sidecar has sent a FIN or a reset.
    virtual void on_end(bool reset) = 0;
};

class Socket {
  public:
    Socket(World& world, int fd, std::size_t send_buffer);
    int fd() const { return fd_; }

    // --- the peer's end
    void peer_send(std::string_view bytes);
    void peer_close();
    void peer_reset();

    // The peer's machine is gone: nothing more is sent, not even a reset.
    void peer_vanish();
    bool peer_open() const { return peer_ != nullptr; }

    // --- the sidecar's end; an error is returned as a negated errno
    long read(char* out, std::size_t size, bool peek);
    long write(std::string_view bytes);
    void shutdown_write();
    void close(bool reset);
    int take_error();
    bool readable() const { return !received_.empty() || hung_up() || !backlog.empty(); }
    bool writable() const { return unacknowledged_ < send_buffer_ || broken_; }
    bool hung_up() const { return fin_received_ || broken_; }
    bool broken() const { return broken_; }
    bool closed() const { return closed_; }
    std::size_t unread() const { return received_.size(); }
    std::size_t unacknowledged() const { return unacknowledged_; }

    uv::SocketAddress remote;

    // Holds 0 or a negated errno once the handshake has ended.
    std::optional<int> connect_result;

    std::deque<int> backlog;          // only while listening
    std::function<void()> on_change;  // wakes the polling loop

  private:
    friend class Network;
    void travel(Instant& last_arrival, std::function<void()> arrive);
    void to_sidecar(std::function<void()> arrive);
    void send_end(bool reset);
    void send_reset_to_sidecar();
    void changed() const;

    World& world_;
    const int fd_;
    const std::size_t send_buffer_;
    Peer* peer_ = nullptr;
    bool peer_vanished_ = false;
    Instant last_at_peer_{};
    Instant last_at_sidecar_{};
    std::string received_;
    std::size_t unacknowledged_ = 0;
    int error_ = 0;
    bool fin_received_ = false;
    bool fin_sent_ = false;
    bool broken_ = false;
    bool closed_ = false;
};

class Network {
  public:
    // Returns the upstream's end of a new connection, or null to refuse the connection.
    using Accept = std::function<std::unique_ptr<Peer>(Socket&)>;

    // `fault_rate` is the probability of a lost handshake, and of a tiny send buffer.
    Network(World& world, double fault_rate, Accept accept);
    ~Network();
    Network(const Network&) = delete;
    Network& operator=(const Network&) = delete;
    static Network* current();  // null between seeds

    Socket& open();

    // Returns null for a descriptor of the real kernel.
    Socket* find(int fd);

    // Connects the sidecar to an upstream. The socket's connect_result stays empty if the handshake is lost.
    void connect(Socket& socket, const uv::SocketAddress& to);

    // Connects a client to a listening socket of the sidecar.
    Socket& dial(Socket& listener, Peer& client);

    // True if the sidecar has closed each of its sockets.
    bool all_closed() const;

  private:
    World& world_;
    const double fault_rate_;
    const Accept accept_;
    std::deque<Socket> sockets_;
    std::vector<std::unique_ptr<Peer>> upstreams_;
};

}  // namespace outrider::sim_proxy
