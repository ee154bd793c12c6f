// Asks the kernel whether a server on this host has accepted a connection (sock_diag(7)). That needs no
// privilege, and the kernel replies within the system call.
#pragma once

namespace outrider::uv {

// Returns true if the other end of the connected TCP or Unix socket `fd` is established, but has no inode. It
// then waits in an accept queue, and no process can read from it.
//
// Returns false for any other reply, and without one. A server with TCP_DEFER_ACCEPT, such as Apache, accepts
// only after the first bytes, and its end is not established before.
bool peer_is_in_accept_queue(int fd);

}  // namespace outrider::uv
