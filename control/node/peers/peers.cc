#include "control/node/peers/peers.h"

#include <algorithm>
#include <utility>

#include "base/address.h"
#include "base/backoff.h"
#include "base/log.h"
#include "base/secret.h"
#include "config/text/syntax.h"
#include "control/node/environment/identity.h"
#include "control/node/peers/peer_link.h"

namespace outrider::node {
namespace {

constexpr Duration kReconnectMin = std::chrono::milliseconds(50);
constexpr Duration kReconnectMax = std::chrono::seconds(2);

config::HostPort host_port_of(const std::string& text) {
    const auto parsed = config::parse_host_port(text);
    return parsed ? *parsed : config::HostPort{};
}

}  // namespace

Peers::Peers(uv::Loop& loop, config::HostPort at, Self self, KnownLogs known_logs, Duration silence_timeout,
             std::uint64_t seed)
    : loop_(loop),
      listen_address_(std::move(at)),
      self_(std::move(self)),
      logs_(std::move(known_logs)),
      durable_logs_(logs_),
      silence_timeout_(silence_timeout),
      random_(seed),
      resolver_(loop.raw()) {}

Peers::~Peers() = default;

Result<void> Peers::listen(PeersHandler& handler) {
    handler_ = &handler;
    const auto at = uv::SocketAddress::to_listen(listen_address_.host, listen_address_.port);
    if (!at) return at.error().with_context("control.peer_listen");
    const auto fd = uv::open_listening_socket(*at, /*reuse_port=*/false);
    if (!fd) return fd.error().with_context("control.peer_listen");
    acceptor_ = new uv::Acceptor(loop_, *fd, [this](int accepted) { accept(accepted); });
    return {};
}

std::uint16_t Peers::port() const {
    return acceptor_ != nullptr ? acceptor_->address().port() : 0;
}

Peers::Peer* Peers::find(raft::NodeId id) {
    const auto it = peers_.find(id);
    return it == peers_.end() ? nullptr : &it->second;
}
const Peers::Peer* Peers::find(raft::NodeId id) const {
    const auto it = peers_.find(id);
    return it == peers_.end() ? nullptr : &it->second;
}

Peers::Peer& Peers::peer(raft::NodeId id) {
    return peers_.try_emplace(id, *this, id).first->second;
}

void Peers::follow(const raft::Configuration& members) {
    for (auto& [id, peer] : peers_)
        peer.is_member = peer.is_member && members.find(id) != nullptr;

    for (const raft::Member& member : members.members) {
        if (member.id == self_.id) continue;
        Peer& known = peer(member.id);
        const MemberAddress address = parse_member_address(member.address);
        const config::HostPort where = host_port_of(address.peer);
        const bool address_changed = known.address != where;
        if (!known.is_member) {
            known.is_member = true;
            hold_new_member(known);
        }
        known.address = where;
        if (known.name.empty()) known.name = address.name.empty() ? address.peer : address.name;
        if (address_changed) {
            known.failures = 0;
            known.ips.clear();
        }
        if (address_changed || !known.dial_timer.scheduled()) dial_later(known, /*at_once=*/true);
    }

    for (auto& [id, peer] : peers_) {
        if (!peer.is_member) loop_.cancel(peer.dial_timer);
    }
}

void Peers::dial_later(Peer& peer, bool at_once) {
    if (closing_ || !peer.is_member || peer.link != nullptr || peer.dialling != nullptr) return;
    Duration wait = at_once ? Duration(0) : backoff(peer.failures, kReconnectMin, kReconnectMax, random_);
    if (self_.id > peer.id) wait += kHigherIdDialDelay;
    loop_.schedule(peer.dial_timer, wait);
}

void Peers::dial(raft::NodeId id) {
    Peer* peer = find(id);
    if (closing_ || peer == nullptr || !peer->is_member || peer->resolving) return;
    if (peer->link != nullptr || peer->dialling != nullptr) return;
    if (is_ip_literal(peer->address.host)) {
        connect(*peer, peer->address.host);
        return;
    }

    peer->resolving = true;
    resolver_.resolve_addresses(peer->address.host, [this, id](const uv::Resolution& result) {
        Peer* resolved = find(id);
        if (resolved == nullptr) return;
        resolved->resolving = false;
        const auto* error = std::get_if<uv::ResolveError>(&result);
        std::vector<std::string>& ips = resolved->ips;
        if (error == nullptr) ips = std::get<uv::ResolvedAddresses>(result).ips;
        if (error != nullptr && error->failure == uv::ResolveFailure::kNotFound) ips.clear();

        if (closing_ || resolved->link != nullptr) return;
        if (ips.empty()) {
            dial_failed(id, error->message);
            return;
        }
        connect(*resolved, ips[resolved->failures % ips.size()]);
    });
}

void Peers::connect(Peer& peer, const std::string& ip) {
    const auto address = uv::SocketAddress::parse(ip, peer.address.port);
    if (!address) {
        dial_failed(peer.id, address.error().message);
        return;
    }

    auto* link = new Link(*this, peer.id);
    links_.push_back(link);
    peer.dialling = link;
    link->start_handshake_deadline();
    if (const int error = link->connect(*address); error != 0) {
        link->end(uv::error_text(error));
        return;
    }

    link->secure_dial(self_.tls.to_dial(peer.address)[peer.way]);
}

void Peers::dial_failed(raft::NodeId id, const std::string& why) {
    Peer* peer = find(id);
    if (peer == nullptr) return;
    note_problem(*peer, why);
    ++peer->failures;
    peer->way = 0;
    dial_later(*peer, /*at_once=*/false);
    handler_->on_peer_unreachable(id);
}

// Logs a failed connection attempt. The messages are throttled, because dialing is retried forever.
void Peers::note_problem(Peer& peer, const std::string& why) {
    if (peer.last_problem == why) return;
    peer.last_problem = why;
    if (!peer.problems.allows(loop_.now(), why)) return;
    log_warning("peer {} ({}): {}", peer.name, config::to_string(peer.address), why);
}

// Logs a connection from something that is not a node, at most once per kUnknownPeerLogInterval.
void Peers::note_unknown_peer(const std::string& address, const std::string& why) {
    const Instant now = loop_.now();
    if (unknown_peer_logged_at_ && now - *unknown_peer_logged_at_ < kUnknownPeerLogInterval) return;
    unknown_peer_logged_at_ = now;
    log_warning("control.peer_listen: closed the connection from {}: not an outrider node ({})", address,
                why);
}

void Peers::accept(int fd) {
    const auto unknown_peers = std::count_if(
        links_.begin(), links_.end(), [](const Link* other) { return !other->open() && !other->dialled(); });
    auto* link = new Link(*this);
    links_.push_back(link);
    const uv::Loop::Event event(loop_);
    if (!link->adopt(fd) || closing_ || static_cast<std::size_t>(unknown_peers) >= kUnknownPeersMax) {
        link->close();
        return;
    }

    link->secure(self_.tls.to_accept());
    link->start_reading();
    link->start_handshake_deadline();
}

// Returns true if the peer's certificate has this node's SPIFFE id, or the DNS name of a node in
// control.peers or in the current configuration.
bool Peers::has_node_certificate(const tls::Session& session) const {
    const auto certificate_names = [&](const config::HostPort& peer) {
        return session.peer_has_host(self_.tls.dns_name(peer));
    };
    return session.peer_has_own_spiffe_id() ||
           std::any_of(self_.tls.peers.begin(), self_.tls.peers.end(),
                       [&](const auto& entry) { return certificate_names(entry.second); }) ||
           std::any_of(peers_.begin(), peers_.end(), [&](const auto& entry) {
               return entry.second.is_member && certificate_names(entry.second.address);
           });
}

void Peers::on_link_ended(Link& link, const std::string& why) {
    Peer* known = find(link.peer());
    if (known == nullptr) return;
    if (known->dialling == &link) {
        known->dialling = nullptr;
        // If TLS failed and there is another way to connect, dial again at once. Do not report the peer as
        // unreachable, because this node would then start without waiting for the peer's response
        // (bootstrap.h). The peer is running, and may know that this node has lost its log.
        const bool has_next_way = known->way + 1 < self_.tls.to_dial(known->address).size();
        if (has_next_way && link.tls_failure() && known->link == nullptr) {
            ++known->way;
            dial(known->id);
        } else {
            dial_failed(known->id, why);
        }
    } else if (known->link == &link) {
        known->link = nullptr;
        if (!closing_) log_info("peer {} disconnected: {}", known->name, why);
        dial_later(*known, /*at_once=*/false);
        const raft::NodeId id = known->id;
        handler_->on_peer_lost(id, /*reconnected=*/false);
        // Forgets a peer that is not a member once its connection has ended.
        known = find(id);
        if (known != nullptr && !known->is_member && known->link == nullptr && !known->resolving)
            peers_.erase(id);
    }
}

void Peers::on_link_closed(Link& link) {
    std::erase(links_, &link);
    std::erase(unsent_, &link);
    if (closing_ && links_.empty() && closed_) {
        const auto done = std::exchange(closed_, nullptr);
        done();
    }
}

bool Peers::connected(raft::NodeId id) const {
    const Peer* known = find(id);
    return known != nullptr && known->link != nullptr;
}

bool Peers::send(raft::NodeId to, const proto::Frame& frame) {
    Peer* known = find(to);
    if (known == nullptr || known->link == nullptr) return false;
    known->link->queue(frame);
    return true;
}

void Peers::set_secrets(const std::vector<std::string>& secrets) {
    const bool drops = drops_a_secret(self_.tls.secrets, secrets);
    self_.tls.set_secrets(secrets);
    for (auto& [id, known] : peers_)
        known.way = 0;
    if (!drops) return;

    for (Link* link : std::vector(links_)) {
        // Only a pre-shared key tells which secret the peer has proved.
        const tls::Session* const session = link->tls_session();
        if (session == nullptr || !session->peer_has_key() || session->depends_on_other_key(self_.tls.keys))
            link->end("a secret was removed");
    }
}

void Peers::flush() {
    // Closing one link may queue frames on others.
    while (!unsent_.empty()) {
        std::vector<Link*> pending;
        pending.swap(unsent_);
        for (Link* link : pending)
            link->send_queued();
    }
}

Peers::Status Peers::status(raft::NodeId id) const {
    if (id == self_.id) return {.name = self_.name, .api_address = self_.api_address, .two_way = true};
    const Peer* known = find(id);
    if (known == nullptr) return {};
    return {known->name, known->api_address, known->link != nullptr && known->link->two_way()};
}

void Peers::close(std::function<void()> done) {
    closing_ = true;
    resolver_.close();
    if (acceptor_ != nullptr) uv::Acceptor::close(std::exchange(acceptor_, nullptr));
    for (auto& [id, peer] : peers_)
        loop_.cancel(peer.dial_timer);
    if (links_.empty()) {
        done();
        return;
    }

    closed_ = std::move(done);
    const uv::Loop::Event event(loop_);
    for (Link* link : std::vector<Link*>(links_)) {
        link->send_queued();
        link->end("this node is stopping");
    }
}

}  // namespace outrider::node
