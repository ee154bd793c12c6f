// Sends and receives UDP datagrams on a loop, over IPv4 and IPv6.
//
// A datagram may always be lost, so the caller may count a failed send but need not handle it. Everything
// runs on the loop's thread. Callbacks arrive inside a Loop::Event, and may destroy the socket.
#pragma once

#include <functional>
#include <memory>
#include <string_view>

#include "base/result.h"
#include "base/uv/loop.h"
#include "base/uv/tcp_stream.h"

namespace outrider::uv {

class UdpSocket {
  public:
    // Longer datagrams arrive cut to this length.
    static constexpr std::size_t kReadMax = 2048;

    // `datagram` is valid until the callback returns.
    using OnDatagram = std::function<void(const SocketAddress& from, std::string_view datagram)>;

    // Binds to the IP address `only`, or to all addresses if `only` is empty, and starts to receive. For port
    // 0, the kernel picks a port. Fails if the address is invalid or cannot be bound.
    static Result<std::unique_ptr<UdpSocket>> open(Loop& loop, std::uint16_t port, OnDatagram on_datagram,
                                                   const std::string& only = {});

    // Stops all callbacks. The loop must turn once more to free the handle.
    ~UdpSocket();

    UdpSocket(const UdpSocket&) = delete;
    UdpSocket& operator=(const UdpSocket&) = delete;

    // Never blocks or queues. Returns false if the kernel did not take the datagram, which is then lost.
    bool send(const SocketAddress& to, std::string_view datagram);

    std::uint16_t port() const;

  private:
    struct Handle;
    explicit UdpSocket(Handle* handle) : handle_(handle) {}

    Handle* handle_;
};

}  // namespace outrider::uv
