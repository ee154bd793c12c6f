// outrider-bench-copier PORT BACKEND_PORT: the lower bound ("floor") for a proxy in bench/compare.
//
// The copier gives each client its own connection to the backend, and copies bytes both ways without looking
// at them. Any proxy that has one request in flight on each connection makes at least these system calls.
#include <array>
#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include <sys/socket.h>

#include "bench/programs/net.h"

namespace outrider::bench {
namespace {

struct Side {
    Socket socket;
    Side* other = nullptr;
    std::string unsent;  // at most one read
};

// Returns false if the connection is broken.
bool send_or_keep(Side& to, std::string_view bytes) {
    const ssize_t sent = send(to.socket.fd(), bytes.data(), bytes.size(), MSG_NOSIGNAL);
    if (sent < 0 && errno != EAGAIN) return false;
    to.unsent = bytes.substr(sent < 0 ? 0 : static_cast<std::size_t>(sent));
    return true;
}

// Returns false if either connection has ended. A short read means that the socket is empty, but an EOF may
// still be pending.
bool copy_from(Side& from, bool until_empty) {
    static std::array<char, 128 * 1024> buffer;
    while (from.other->unsent.empty()) {
        const ssize_t got = recv(from.socket.fd(), buffer.data(), buffer.size(), 0);
        if (got <= 0) return got < 0 && errno == EAGAIN;
        const auto size = static_cast<std::size_t>(got);
        if (!send_or_keep(*from.other, {buffer.data(), size})) return false;
        if (size < buffer.size() && !until_empty) break;
    }
    return true;
}

bool on_event(Side& side, std::uint32_t events) {
    if (!side.unsent.empty()) {
        const std::string unsent = std::exchange(side.unsent, {});
        if (!send_or_keep(side, unsent) || !copy_from(*side.other, /*until_empty=*/true)) return false;
    }
    return (events & ~EPOLLOUT) == 0 || copy_from(side, (events & EPOLLRDHUP) != 0);
}

[[noreturn]] void copy(std::uint16_t port, std::uint16_t backend_port) {
    const Socket listener = listen_on_loopback(port);
    Epoll epoll;
    epoll.add(listener.fd(), nullptr);
    std::unordered_map<Side*, std::unique_ptr<Side>> sides;
    const auto add = [&](Socket socket) {
        auto side = std::make_unique<Side>();
        side->socket = std::move(socket);
        epoll.add(side->socket.fd(), side.get());
        return sides.emplace(side.get(), std::move(side)).first->first;
    };
    for (;;) {
        std::vector<Side*> ended;  // freed after the loop, because later events may refer to them
        for (const epoll_event& event : epoll.wait(std::nullopt)) {
            if (auto* const side = static_cast<Side*>(event.data.ptr)) {
                if (!side->socket.open() || on_event(*side, event.events)) continue;
                for (Side* const each : {side, side->other})
                    ended.emplace_back(each)->socket.close();
                continue;
            }
            for (Socket client = accept_from(listener); client.open(); client = accept_from(listener)) {
                Socket backend = connect_to_loopback(backend_port);
                if (!backend.open()) continue;
                Side* const near = add(std::move(client));
                near->other = add(std::move(backend));
                near->other->other = near;
            }
        }
        for (Side* const side : ended)
            sides.erase(side);
    }
}

}  // namespace
}  // namespace outrider::bench

int main(int argc, char** argv) {
    if (argc != 3) {
        std::fputs("usage: outrider-bench-copier PORT BACKEND_PORT\n", stderr);
        return 2;
    }
    outrider::bench::raise_open_files(65536);
    outrider::bench::copy(static_cast<std::uint16_t>(std::atoi(argv[1])),
                          static_cast<std::uint16_t>(std::atoi(argv[2])));
}
