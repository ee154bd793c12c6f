#include "proxy/server/listener_set.h"

#include <algorithm>
#include <iterator>
#include <map>

#include <unistd.h>

#include "base/log.h"
#include "base/uv/acceptor.h"
#include "proxy/server/worker.h"

namespace outrider::proxy {

namespace {

// After a listener is removed, this process still counts as the owner of its port for this long.
constexpr Duration kPortLinger = std::chrono::seconds(1);

bool is_same_listener(const ListenerSet::Listener& listener, const config::ListenerSettings& settings) {
    return listener.name == settings.name && listener.configured == settings.listen;
}

// A socket on [::] also occupies its port for IPv4.
bool overlap(const uv::SocketAddress& a, const uv::SocketAddress& b) {
    const auto covers = [](const uv::SocketAddress& any, const uv::SocketAddress& other) {
        return any.ip() == "::" && other.storage.ss_family == AF_INET && any.port() == other.port();
    };
    return a.text() == b.text() || covers(a, b) || covers(b, a);
}

Error listener_error(const config::ListenerSettings& settings, const std::string& reason) {
    return {"listener " + settings.name + ": " + reason};
}

// Returns advice to append to the error for a failure to listen on `address`, or an empty string.
std::string inherited_port_hint(const uv::InheritedSockets& inherited, const uv::SocketAddress& address) {
    for (const uv::InheritedSocket& one : inherited.all()) {
        if (address.is_unix() || one.address.is_unix() || one.address.port() != address.port()) continue;
        const std::string fitting =
            one.dual_stack ? ":" + std::to_string(address.port()) : one.address.text();
        return "; the inherited socket " + one.address.text() + " has this port: use `--listen " + fitting +
               "` (in a file, listen = \"" + one.address.text() + "\"), or change the socket unit";
    }
    return {};
}

}  // namespace

OpenSocket::~OpenSocket() {
    if (fd_ >= 0) ::close(fd_);
}

bool ListenerSet::has(const config::ListenerSettings& settings) const {
    return std::ranges::any_of(listeners_, [&](const Listener& l) { return is_same_listener(l, settings); });
}

// Returns true if this process itself uses the address, perhaps for a listener with another name. That is not
// a conflict.
bool ListenerSet::owns(const uv::SocketAddress& address) const {
    return std::ranges::any_of(listeners_, [&](const Listener& l) { return overlap(l.address, address); }) ||
           std::ranges::any_of(removed_, [&](const Removed& r) {
               return overlap(r.address, address) && loop_.now() <= r.owned_until;
           });
}

// Returns the address to bind. A wildcard address may be replaced so that clients can connect: 0.0.0.0
// becomes [::] for the Service port of an IPv6 pod, and [::] becomes 0.0.0.0 on a machine without IPv6. The
// address stays unchanged if it matches an inherited socket, or if another listener has the same port.
Result<uv::SocketAddress> ListenerSet::address_of(const config::ListenerSettings& settings,
                                                  const Wanted& wanted) const {
    const std::uint16_t port = settings.listen.port;
    const auto address = uv::SocketAddress::to_listen(settings.listen.host, port);
    const auto shares_port = [&](const config::ListenerSettings& other) {
        return port != 0 && other.listen.port == port && other.name != settings.name;
    };
    if (!address || inherited_.find(*address) != nullptr || std::ranges::any_of(wanted, shares_port))
        return address;
    // Kubernetes Services reach an IPv6 pod only over IPv6.
    if (pod_.ipv6 && port == pod_.port && address->ip() == "0.0.0.0")
        return uv::SocketAddress::parse("::", port);
    return uv::fit_to_machine(*address);
}

// Fails if two listeners match one inherited socket, as 0.0.0.0 and [::] do with a dual-stack socket. Each
// listener would get the other's clients.
Result<void> ListenerSet::check_inherited(const Wanted& wanted) const {
    std::map<const uv::InheritedSocket*, std::string> users;
    for (const config::ListenerSettings& settings : wanted) {
        const auto address = uv::SocketAddress::to_listen(settings.listen.host, settings.listen.port);
        const uv::InheritedSocket* const found = address ? inherited_.find(*address) : nullptr;
        if (found == nullptr || users.try_emplace(found, settings.name).second) continue;
        return listener_error(
            settings, "listener " + users[found] + " uses the inherited socket " + found->address.text() +
                          "; set BindIPv6Only=ipv6-only, and pass a socket for each listener");
    }
    return {};
}

Result<void> ListenerSet::check(const Wanted& wanted) const {
    if (auto ok = check_inherited(wanted); !ok) return ok;
    for (const config::ListenerSettings& settings : wanted) {
        if (has(settings)) continue;
        const auto address = address_of(settings, wanted);
        if (!address) return listener_error(settings, address.error().message);
        if (owns(*address) || inherited_.find(*address) != nullptr) continue;
        if (auto ok = uv::check_can_listen(*address); !ok)
            return listener_error(settings, ok.error().message + inherited_port_hint(inherited_, *address));
    }
    return {};
}

Result<ListenerSet::Listener> ListenerSet::open_one(const config::ListenerSettings& settings,
                                                    const Wanted& wanted,
                                                    const std::vector<Listener>& opened) const {
    const auto address = address_of(settings, wanted);
    if (!address) return address.error();
    const bool ours = owns(*address) || std::ranges::any_of(opened, [&](const Listener& other) {
                          return overlap(other.address, *address);
                      });
    Listener listener{
        .name = settings.name, .configured = settings.listen, .address = *address, .sockets = {}};
    const uv::InheritedSocket* const inherited = inherited_.find(*address);
    if (inherited != nullptr) listener.origin = uv::SocketOrigin::kInherited;

    const auto open_socket = [&](bool is_first) {
        if (inherited != nullptr) return uv::share_socket(inherited->fd);
        // SO_REUSEPORT does not work for a Unix socket, so all workers share the first one.
        if (address->is_unix() && !is_first) return uv::share_socket(listener.sockets.front().fd());
        return uv::open_listening_socket(listener.address, /*reuse_port=*/true,
                                         /*check_in_use=*/is_first && !ours);
    };
    for (std::size_t i = 0; i < workers_.size(); ++i) {
        const auto fd = open_socket(i == 0);
        if (!fd)
            return Error{fd.error().message + inherited_port_hint(inherited_, *address), fd.error().code};
        listener.sockets.emplace_back(*fd);
        // With port 0, the kernel picks a port for the first socket. The other sockets must bind the same
        // port.
        if (i == 0) listener.address = uv::local_address(*fd);
    }
    return listener;
}

Result<std::vector<ListenerSet::Listener>> ListenerSet::open(const Wanted& wanted) const {
    if (auto ok = check_inherited(wanted); !ok) return ok.error();
    std::vector<Listener> opened;
    for (const config::ListenerSettings& settings : wanted) {
        if (has(settings)) continue;
        Result<Listener> listener = open_one(settings, wanted, opened);
        if (!listener) return listener_error(settings, listener.error().message);
        opened.push_back(std::move(*listener));
    }
    return opened;
}

void ListenerSet::apply(const Wanted& wanted, std::vector<Listener> opened) {
    std::erase_if(removed_, [this](const Removed& r) { return loop_.now() > r.owned_until; });
    for (Listener& listener : std::exchange(listeners_, {})) {
        if (std::ranges::any_of(wanted, [&](const auto& s) { return is_same_listener(listener, s); })) {
            listeners_.push_back(std::move(listener));
            continue;
        }
        removed_.push_back({listener.address, loop_.now() + kPortLinger});
        for (const auto& worker : workers_)
            worker->unlisten(listener.name);
    }
    std::ranges::move(opened, std::back_inserter(listeners_));
}

void ListenerSet::accept() {
    for (Listener& listener : listeners_) {
        for (std::size_t i = 0; i < listener.sockets.size(); ++i)
            workers_[i]->listen(listener.name, listener.sockets[i].release(), listener.origin);
        listener.sockets.clear();
    }
}

void ListenerSet::close_unaccepted() {
    for (Listener& listener : listeners_)
        listener.sockets.clear();
}

void ListenerSet::update_ports(FunctionRef<bool(const std::string&, bool)> must_be_closed) {
    reopen_problem_.clear();
    for (Listener& listener : listeners_) {
        const bool accepted = listener.sockets.empty();
        if (!accepted || listener.origin == uv::SocketOrigin::kInherited || listener.address.is_unix())
            continue;

        const bool is_closed = listener.reservation.has_value();
        if (must_be_closed(listener.name, is_closed) == is_closed) continue;
        if (!is_closed) {
            close_port(listener);
            continue;
        }
        const Result<void> reopened = reopen_port(listener);
        if (!reopened) reopen_problem_ = "listener " + listener.name + ": " + reopened.error().message;
    }
}

void ListenerSet::close_port(Listener& listener) {
    const Result<int> reservation = uv::reserve_port(listener.address);
    // If the port cannot be reserved, leave it open, and let its clients get 503. Otherwise, another process
    // could take the port while it is closed.
    if (!reservation) {
        log_debug("listener {} stays open: {}", listener.name, reservation.error());
        return;
    }

    listener.reservation.emplace(*reservation);
    for (const auto& worker : workers_)
        worker->close_port(listener.name);
    log_warning("listener {}: closed {} until the service is back, because limits.hold is 0", listener.name,
                listener.address.text());
}

Result<void> ListenerSet::reopen_port(Listener& listener) {
    std::vector<OpenSocket> sockets;
    while (sockets.size() < workers_.size()) {
        const Result<int> fd =
            uv::open_listening_socket(listener.address, /*reuse_port=*/true, /*check_in_use=*/false);
        if (!fd) return fd.error();
        sockets.emplace_back(*fd);
    }

    for (std::size_t i = 0; i < sockets.size(); ++i)
        workers_[i]->listen(listener.name, sockets[i].release());
    listener.reservation.reset();
    log_info("listener {}: opened {} again", listener.name, listener.address.text());
    return {};
}

std::vector<std::pair<std::string, uv::SocketAddress>> ListenerSet::bound() const {
    std::vector<std::pair<std::string, uv::SocketAddress>> out;
    for (const Listener& listener : listeners_)
        out.emplace_back(listener.name, listener.address);
    return out;
}

bool ListenerSet::uses_inherited_socket() const {
    return std::ranges::any_of(listeners_,
                               [](const Listener& l) { return l.origin == uv::SocketOrigin::kInherited; });
}

}  // namespace outrider::proxy
