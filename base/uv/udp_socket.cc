#include "base/uv/udp_socket.h"

#include <array>
#include <cstring>

#include <netinet/in.h>

#include "base/uv/acceptor.h"

namespace outrider::uv {

// The handle lives until libuv has closed it.
struct UdpSocket::Handle {
    uv_udp_t udp{};
    Loop* loop = nullptr;
    OnDatagram on_datagram;
    bool ipv6 = true;
    std::array<char, kReadMax> buffer{};

    // Returns 0, or a libuv error.
    int open(const std::string& only, std::uint16_t port) {
        // A machine without IPv6 cannot create an IPv6 socket, and gets an IPv4 one.
        ipv6 = (only.empty() || only.find(':') != std::string::npos) &&
               uv_udp_init_ex(loop->raw(), &udp, AF_INET6) == 0;
        if (!ipv6) {
            if (const int error = uv_udp_init_ex(loop->raw(), &udp, AF_INET); error != 0) return error;
        }
        udp.data = this;
        if (ipv6) {
            const int off = 0;
            ::setsockopt(fd(), IPPROTO_IPV6, IPV6_V6ONLY, &off, sizeof off);
        }

        const char* const wildcard = ipv6 ? "::" : "0.0.0.0";
        const auto local = SocketAddress::parse(only.empty() ? wildcard : only, port);
        if (!local) return UV_EINVAL;
        if (const int error = uv_udp_bind(&udp, local->raw(), 0); error != 0) return error;
        // libuv reads at most 32 datagrams in a turn.
        return uv_udp_recv_start(&udp, &Handle::give_buffer, &Handle::receive);
    }

    int fd() const {
        uv_os_fd_t fd = -1;
        uv_fileno(reinterpret_cast<const uv_handle_t*>(&udp), &fd);
        return fd;
    }

    void close() {
        uv_close(reinterpret_cast<uv_handle_t*>(&udp),
                 [](uv_handle_t* handle) { delete static_cast<Handle*>(handle->data); });
    }

    static void give_buffer(uv_handle_t* udp, std::size_t, uv_buf_t* buffer) {
        auto* const self = static_cast<Handle*>(udp->data);
        *buffer = uv_buf_init(self->buffer.data(), static_cast<unsigned>(self->buffer.size()));
    }

    static void receive(uv_udp_t* udp, ssize_t size, const uv_buf_t* buffer, const sockaddr* from, unsigned) {
        if (size < 0 || from == nullptr) return;  // no datagram
        auto* const self = static_cast<Handle*>(udp->data);
        const Loop::Event event(*self->loop);
        SocketAddress sender;
        std::memcpy(&sender.storage, from,
                    from->sa_family == AF_INET6 ? sizeof(sockaddr_in6) : sizeof(sockaddr_in));
        self->on_datagram(sender, {buffer->base, static_cast<std::size_t>(size)});
    }
};

Result<std::unique_ptr<UdpSocket>> UdpSocket::open(Loop& loop, std::uint16_t port, OnDatagram on_datagram,
                                                   const std::string& only) {
    auto* const handle = new Handle;
    handle->loop = &loop;
    handle->on_datagram = std::move(on_datagram);
    const int error = handle->open(only, port);
    if (error == 0) return std::unique_ptr<UdpSocket>(new UdpSocket(handle));

    // libuv must close a handle that it has initialized.
    if (handle->udp.data == nullptr) {
        delete handle;
    } else {
        handle->close();
    }
    return os_error("cannot listen on UDP port " + std::to_string(port), error);
}

UdpSocket::~UdpSocket() {
    handle_->close();
}

bool UdpSocket::send(const SocketAddress& to, std::string_view datagram) {
    SocketAddress address = to;
    if (handle_->ipv6 && to.storage.ss_family == AF_INET) {
        address = *SocketAddress::parse("::ffff:" + to.ip(), to.port());  // RFC 4291 section 2.5.5.2
    }
    const uv_buf_t buffer =
        uv_buf_init(const_cast<char*>(datagram.data()), static_cast<unsigned>(datagram.size()));
    return uv_udp_try_send(&handle_->udp, &buffer, 1, address.raw()) >= 0;
}

std::uint16_t UdpSocket::port() const {
    return local_address(handle_->fd()).port();
}

}  // namespace outrider::uv
