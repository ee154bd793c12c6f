#include "tests/sim/proxy/network.h"

#include <algorithm>
#include <cerrno>
#include <utility>

#include "base/check.h"

namespace outrider::sim_proxy {
namespace {

using namespace std::chrono_literals;

// Real file descriptors never get this high.
constexpr int kFirstFd = 1'000'000'000;
Network* current_network = nullptr;

Duration latency(World& world) {
    return world.dice().between(20us, 500us);
}

std::string excerpt(std::string_view bytes) {
    constexpr std::size_t kShown = 300;
    std::string out;
    for (const char c : bytes.substr(0, kShown)) {
        if (c != '\r') out += c == '\n' ? '|' : c;
    }
    return bytes.size() > kShown ? fmt::format("{}... ({} bytes)", out, bytes.size()) : out;
}

}  // namespace

Socket::Socket(World& world, int fd, std::size_t send_buffer)
    : world_(world), fd_(fd), send_buffer_(send_buffer) {}

void Socket::travel(Instant& last_arrival, std::function<void()> arrive) {
    last_arrival = std::max(last_arrival, world_.now() + latency(world_));
    world_.after(last_arrival - world_.now(), std::move(arrive));
}

void Socket::to_sidecar(std::function<void()> arrive) {
    travel(last_at_sidecar_, std::move(arrive));
}

void Socket::changed() const {
    if (on_change) on_change();
}

// ---- the peer's end ---------------------------------------------------------------------------------------

void Socket::peer_send(std::string_view bytes) {
    while (peer_open() && !bytes.empty()) {
        const std::size_t size =
            world_.dice().chance(0.15) ? 1 + world_.dice().below(bytes.size()) : bytes.size();
        to_sidecar([this, segment = std::string(bytes.substr(0, size))] {
            if (broken_) return;
            if (closed_) {
                send_end(true);
                return;
            }
            if (world_.tracing()) world_.trace("socket {} receives {}", fd_ - kFirstFd, excerpt(segment));
            received_ += segment;
            changed();
        });
        bytes.remove_prefix(size);
    }
}

void Socket::peer_close() {
    if (!peer_open()) return;
    peer_ = nullptr;
    to_sidecar([this] {
        if (broken_) return;
        world_.trace("socket {} receives a FIN", fd_ - kFirstFd);
        fin_received_ = true;
        changed();
    });
}

void Socket::peer_reset() {
    if (!peer_open()) return;
    peer_ = nullptr;
    send_reset_to_sidecar();
}

void Socket::peer_vanish() {
    if (!peer_open()) return;
    peer_ = nullptr;
    peer_vanished_ = true;
}

void Socket::send_reset_to_sidecar() {
    to_sidecar([this] {
        if (broken_) return;
        broken_ = true;
        world_.trace("socket {} receives a reset", fd_ - kFirstFd);
        error_ = fin_received_ ? EPIPE : ECONNRESET;
        changed();
    });
}

// ---- the sidecar's end ------------------------------------------------------------------------------------

long Socket::read(char* out, std::size_t size, bool peek) {
    if (received_.empty()) {
        if (fin_received_) return 0;
        return broken_ ? -take_error() : -EAGAIN;
    }
    const std::size_t copied = received_.copy(out, size);
    if (!peek) received_.erase(0, copied);
    return static_cast<long>(copied);
}

long Socket::write(std::string_view bytes) {
    if (error_ != 0) return -take_error();
    if (broken_ || fin_sent_) return -EPIPE;
    if (!writable() || connect_result != 0) return -EAGAIN;
    bytes = bytes.substr(0, send_buffer_ - unacknowledged_);
    unacknowledged_ += bytes.size();
    world_.observe(bytes);
    if (world_.tracing()) world_.trace("socket {} sends {}", fd_ - kFirstFd, excerpt(bytes));
    travel(last_at_peer_, [this, segment = std::string(bytes)] {
        if (peer_vanished_) return;
        if (!peer_open()) {
            send_reset_to_sidecar();
            return;
        }
        unacknowledged_ -= segment.size();
        changed();
        peer_->on_bytes(segment);
    });
    return static_cast<long>(bytes.size());
}

void Socket::shutdown_write() {
    if (fin_sent_) return;
    fin_sent_ = true;
    if (!broken_) send_end(/*reset=*/false);
}

void Socket::close(bool reset) {
    require(!closed_, "the sidecar closes a descriptor once");
    world_.trace("socket {} is closed", fd_ - kFirstFd);
    world_.observe("close");
    closed_ = true;
    on_change = nullptr;
    if (reset || !received_.empty()) {
        send_end(true);
    } else {
        shutdown_write();
    }
}

void Socket::send_end(bool reset) {
    travel(last_at_peer_, [this, reset] {
        Peer* const peer = reset ? std::exchange(peer_, nullptr) : peer_;
        if (peer != nullptr) peer->on_end(reset);
    });
}

int Socket::take_error() {
    return std::exchange(error_, 0);
}

// ---- the network ------------------------------------------------------------------------------------------

Network::Network(World& world, double fault_rate, Accept accept)
    : world_(world), fault_rate_(fault_rate), accept_(std::move(accept)) {
    current_network = this;
}

Network::~Network() {
    current_network = nullptr;
}

Network* Network::current() {
    return current_network;
}

Socket& Network::open() {
    Dice& dice = world_.dice();
    const std::size_t send_buffer =
        dice.chance(fault_rate_ / 2) ? dice.one_of<std::size_t>({150, 4096}) : 1 << 20;
    return sockets_.emplace_back(world_, kFirstFd + static_cast<int>(sockets_.size()), send_buffer);
}

Socket* Network::find(int fd) {
    return fd >= kFirstFd ? &sockets_.at(static_cast<std::size_t>(fd - kFirstFd)) : nullptr;
}

void Network::connect(Socket& socket, const uv::SocketAddress& to) {
    socket.remote = to;
    const bool lost = world_.dice().chance(fault_rate_ / 8);
    if (world_.tracing())
        world_.trace("socket {} connects to {}{}", socket.fd() - kFirstFd, to.text(),
                     lost ? ", in vain" : "");
    if (lost) return;
    socket.travel(socket.last_at_peer_, [this, &socket] {
        socket.peer_ = upstreams_.emplace_back(accept_(socket)).get();
        socket.to_sidecar([&socket, result = socket.peer_open() ? 0 : -ECONNREFUSED] {
            socket.connect_result = result;
            socket.changed();
        });
    });
}

Socket& Network::dial(Socket& listener, Peer& client) {
    Socket& socket = open();
    socket.remote = *uv::SocketAddress::parse("192.0.2.1", 40000);
    socket.connect_result = 0;
    socket.peer_ = &client;
    listener.backlog.push_back(socket.fd());
    listener.changed();
    return socket;
}

bool Network::all_closed() const {
    return std::all_of(sockets_.begin(), sockets_.end(), [](const Socket& s) { return s.closed(); });
}

}  // namespace outrider::sim_proxy
