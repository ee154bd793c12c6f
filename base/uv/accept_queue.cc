#include "base/uv/accept_queue.h"

#include <cstdint>
#include <cstring>
#include <optional>

#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>
#include <linux/unix_diag.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/uv/acceptor.h"
#include "base/uv/socket_address.h"

namespace outrider::uv {
namespace {
namespace diag {

// This is TCP_ESTABLISHED, which Unix sockets use too.
constexpr std::uint8_t kEstablished = 1;

template <typename Payload>
struct Message {
    nlmsghdr header;
    Payload payload;
};

// Looks up one socket. The kernel truncates its reply to the size of `Reply`.
template <typename Reply, typename Query>
std::optional<Reply> ask(const Query& query) {
    const int fd = ::socket(AF_NETLINK, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    if (fd < 0) return std::nullopt;

    Message<Query> request{.header = {}, .payload = query};
    request.header.nlmsg_len = sizeof request;
    request.header.nlmsg_type = SOCK_DIAG_BY_FAMILY;
    request.header.nlmsg_flags = NLM_F_REQUEST;
    Message<Reply> reply{};
    const bool replied = ::send(fd, &request, sizeof request, 0) == sizeof request &&
                         ::recv(fd, &reply, sizeof reply, 0) == sizeof reply;
    ::close(fd);
    if (!replied || reply.header.nlmsg_type != SOCK_DIAG_BY_FAMILY) return std::nullopt;
    return reply.payload;
}

void copy_ip(const SocketAddress& from, __be32 (&to)[4]) {
    if (from.storage.ss_family == AF_INET) {
        std::memcpy(to, &reinterpret_cast<const sockaddr_in*>(from.raw())->sin_addr, sizeof(in_addr));
    } else {
        std::memcpy(to, &reinterpret_cast<const sockaddr_in6*>(from.raw())->sin6_addr, sizeof(in6_addr));
    }
}

bool is_tcp_queued(const SocketAddress& server, const SocketAddress& client) {
    inet_diag_req_v2 query{};
    query.sdiag_family = static_cast<std::uint8_t>(server.storage.ss_family);
    query.sdiag_protocol = IPPROTO_TCP;
    query.id.idiag_sport = htons(server.port());
    query.id.idiag_dport = htons(client.port());
    copy_ip(server, query.id.idiag_src);
    copy_ip(client, query.id.idiag_dst);
    query.id.idiag_cookie[0] = INET_DIAG_NOCOOKIE;
    query.id.idiag_cookie[1] = INET_DIAG_NOCOOKIE;

    const auto reply = ask<inet_diag_msg>(query);
    return reply && reply->idiag_state == kEstablished && reply->idiag_inode == 0;
}

// A Unix socket can be looked up only by its inode, and the server's end has none until it is accepted. So
// look up our own end, and check whether its peer has an inode.
bool is_unix_queued(int fd) {
    struct stat own{};
    if (::fstat(fd, &own) != 0) return false;
    unix_diag_req query{};
    query.sdiag_family = AF_UNIX;
    query.udiag_ino = static_cast<std::uint32_t>(own.st_ino);
    query.udiag_show = UDIAG_SHOW_PEER;
    query.udiag_cookie[0] = INET_DIAG_NOCOOKIE;
    query.udiag_cookie[1] = INET_DIAG_NOCOOKIE;

    struct Reply {
        unix_diag_msg socket;
        nlattr attribute;
        std::uint32_t peer_inode;
    };
    const auto reply = ask<Reply>(query);
    return reply && reply->socket.udiag_state == kEstablished &&
           reply->attribute.nla_type == UNIX_DIAG_PEER && reply->peer_inode == 0;
}

}  // namespace diag
}  // namespace

bool peer_is_in_accept_queue(int fd) {
    SocketAddress server;
    socklen_t size = sizeof server.storage;
    if (::getpeername(fd, reinterpret_cast<sockaddr*>(&server.storage), &size) != 0) return false;
    return server.is_unix() ? diag::is_unix_queued(fd) : diag::is_tcp_queued(server, local_address(fd));
}

}  // namespace outrider::uv
