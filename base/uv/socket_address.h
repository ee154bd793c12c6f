// Holds an IP address with a port, or the path of a Unix socket, in the kernel's format. For host names,
// see resolver.h.
#pragma once

#include <cstdint>
#include <string>

#include <sys/socket.h>

#include "base/result.h"

namespace outrider::uv {

struct SocketAddress {
    sockaddr_storage storage{};

    // This is true if the host was written as "localhost". If 127.0.0.1 refuses the connection,
    // TcpStream::connect() then tries the same port of ::1.
    bool is_localhost = false;

    // Takes an IPv4 address, an IPv6 address without brackets, or "unix:/path", for which `port` is ignored.
    // Fails for a host name, and for a path that is empty or too long.
    static Result<SocketAddress> parse(const std::string& ip, std::uint16_t port);

    // Works like parse(), but also accepts "localhost" for 127.0.0.1.
    static Result<SocketAddress> to_listen(const std::string& host, std::uint16_t port) {
        return parse(host == "localhost" ? "127.0.0.1" : host, port);
    }

    // Works like to_listen(), and sets is_localhost if `host` is "localhost".
    static Result<SocketAddress> to_connect(const std::string& host, std::uint16_t port);

    bool is_unix() const { return storage.ss_family == AF_UNIX; }

    // Returns the path of a Unix socket, or an empty string for an IP address.
    std::string path() const;

    // Returns the IP address without brackets, or "unix:". An IPv4-mapped IPv6 address is written as IPv4.
    std::string ip() const;

    // Returns 0 for a Unix socket.
    std::uint16_t port() const;

    // Returns "10.0.0.1:80", "[::1]:80" or "unix:/path".
    std::string text() const;

    const sockaddr* raw() const { return reinterpret_cast<const sockaddr*>(&storage); }
    socklen_t size() const;
};

}  // namespace outrider::uv
