// Reads and writes socket options of type int. These options only tune a socket, so most callers ignore a
// failure.
#pragma once

#include <sys/socket.h>

namespace outrider::uv {

inline bool set_option(int fd, int level, int name, int value) {
    return ::setsockopt(fd, level, name, &value, sizeof value) == 0;
}

// Returns 0 if the call fails.
inline int get_option(int fd, int level, int name) {
    int value = 0;
    socklen_t size = sizeof value;
    ::getsockopt(fd, level, name, &value, &size);
    return value;
}

// Lets the kernel size the socket's buffers again after SO_RCVBUF. Returns false before Linux 5.14.
inline bool unlock_buffers(int fd) {
    return set_option(fd, SOL_SOCKET, SO_BUF_LOCK, 0);
}

// Keeps the receive buffer at its current size.
inline void lock_receive_buffer(int fd) {
    constexpr int kReceiveBufferLock = 2;  // SOCK_RCVBUF_LOCK
    set_option(fd, SOL_SOCKET, SO_BUF_LOCK, kReceiveBufferLock);
}

}  // namespace outrider::uv
