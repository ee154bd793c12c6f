// A UDP socket on a loop that sends and receives over IPv4 and IPv6. The only place for uv_udp_*.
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

    // Listens on the IP address `only`, or on all addresses. Port 0: the kernel picks one.
    static Result<std::unique_ptr<UdpSocket>> open(Loop& loop, std::uint16_t port, OnDatagram on_datagram,
                                                   const std::string& only = {});
    ~UdpSocket();  // needs one more loop turn
    UdpSocket(const UdpSocket&) = delete;
    UdpSocket& operator=(const UdpSocket&) = delete;

    // False: the kernel did not take the datagram, which is lost.
    bool send(const SocketAddress& to, std::string_view datagram);
    std::uint16_t port() const;

  private:
    struct Handle;
    explicit UdpSocket(Handle* handle) : handle_(handle) {}

    Handle* handle_;
};

}  // namespace outrider::uv
