#include "proxy/server/client_connections.h"

#include <array>
#include <functional>

#include <unistd.h>

#include "base/http2/server_connection.h"
#include "base/log.h"
#include "base/process_limits.h"
#include "config/resources.h"
#include "proxy/request/exchange.h"
#include "proxy/server/placement.h"

namespace outrider::proxy {

namespace {
// Returns how many connections may have the usual receive window. A client can fill that window of 64
// KiB faster than a worker can evict it. Together, these windows fit into the quarter of the memory limit
// that the budget leaves free. Few connections are never narrowed, so that a small sidecar stays fast.
std::int64_t wide_windows_max() {
    const std::optional<Bytes> limit = memory_limit();
    if (!limit) return INT64_MAX;
    return std::max<std::int64_t>(1024, static_cast<std::int64_t>(limit->value / 4 / (64 * 1024)));
}

// A search for a connection to close samples this many connections of each listener.
constexpr unsigned kEvictionCandidates = 256;
// A thorough search samples this many connections. The smaller sample may contain only recently used
// connections, which a load balancer is about to use again.
constexpr unsigned kThoroughEvictionCandidates = 1024;
// A connection must be idle this long before it is closed to make room. If it has only just become idle, its
// next request may be in transit.
constexpr Duration kIdleMin = std::chrono::milliseconds(100);
// A connection must be idle this long before it is closed to free a file descriptor, unless descriptors are
// about to run out. This protects TLS handshakes in progress and clients that pause briefly between requests.
constexpr Duration kIdleMinWithSpareDescriptors = std::chrono::seconds(1);
// Handshakes in progress get this long to finish when a listener closes.
constexpr Duration kAcceptGrace = std::chrono::milliseconds(40);
// When a port closes, only connections that have been idle this long are closed. A client that sends requests
// back to back then gets a response instead of a reset.
constexpr Duration kClosedPortIdle = std::chrono::milliseconds(10);

// A connection that could be closed to admit a new one, and the time when it became idle or stalled.
struct Victim {
    http::AcceptedConnection* connection = nullptr;
    Instant since = Instant::max();
};

// A thorough search uses the larger sample, and continues past it until it finds a Victim.
enum class Search : std::uint8_t { kSample, kThorough };
}  // namespace

// Holds this worker's socket and connections for one listener.
class ClientConnections::Listener final : public http2::ServerHandler {
  public:
    Listener(ClientConnections& owner, std::string name)
        : owner_(owner), worker_(owner.worker_), name_(std::move(name)) {}

    // Exchanges that begin from now on use this snapshot.
    void configure(const Ref<WorkerSnapshot>& snapshot) {
        const ListenerEntry* entry = snapshot->shared->listener(name_);
        configured_ = entry != nullptr;
        if (!configured_) {
            forget_routes();
            return;
        }
        snapshot_ = snapshot;
        entry_ = entry;
        limits_ = entry->limits;
    }

    void open(int fd, uv::SocketOrigin origin) {
        close();  // an older socket may linger
        retired_ = false;
        acceptor_ = new uv::Acceptor(
            worker_.loop(), fd, [this](int accepted) { owner_.on_accept(*this, accepted); },
            uv::Descriptors::kShared, origin);
    }

    void close() {
        if (acceptor_ != nullptr) {
            uv::Acceptor::close(acceptor_);
            --owner_.listening_sockets_;
        }
        acceptor_ = nullptr;
        forget_routes();
    }

    // Acceptor::close() still accepts connections, but keeps the acceptor alive meanwhile.
    void set_narrow_windows(bool narrow) { acceptor_->set_narrow_windows(narrow); }

    // Returns false once a removed listener has lost its last connection.
    bool has_routes() const { return entry_ != nullptr; }

    // Returns true if a new connection belongs on the first worker, where its requests can
    // join batches (placement.h).
    bool prefers_first_worker() const {
        return has_routes() && entry_->batches && entry_->connections[0]->value() < kGatheredConnections;
    }

    // Examines the next connections in round-robin order, and updates `oldest` if one has been inactive for
    // longer. `since_of` returns the time when a connection became inactive, or nullopt if it must stay open.
    template <typename SinceOf>
    void find_oldest(Victim& oldest, SinceOf since_of, Search search) {
        const http::AcceptedConnection* const last = connections_.back();
        http::AcceptedConnection* c = nullptr;
        for (unsigned i = 0; c != last; ++i) {
            if (search == Search::kSample && i >= kEvictionCandidates) break;
            if (oldest.connection != nullptr && i >= kThoroughEvictionCandidates) break;
            c = connections_.front();
            connections_.push_back(*c);  // rotates the list
            const std::optional<Instant> since = since_of(*c);
            if (!since || worker_.loop().now() - *since < kIdleMin || *since >= oldest.since) continue;
            if (!c->next_request_arrived()) oldest = {c, *since};
        }
    }

    const std::shared_ptr<const http::ServerLimits>& limits() const override { return limits_; }

    // Takes ownership of the connection `fd`. If `refused`, the client only gets a 503.
    void serve(int fd, bool refused) {
        auto* connection = new http::ServerConnection(worker_.loop(), *this, owner_.scratch_);
        connections_.push_back(*connection);
        entry_->connections[worker_.index()]->add(1);
        if (auto started = connection->start(fd); !started) {
            log_warning("{}", started.error());
            connection->close();
            return;
        }
        if (owner_.draining_ || retired_) connection->drain();
        if (!refused) return;
        worker_.budget().record_shortage(worker_.loop().now());
        connection->refuse(503, "too many connections");
    }

    // Stops accepting and drains the connections, because the listener was removed or the process drains.
    void retire() {
        if (acceptor_ != nullptr) {
            acceptor_->refuse_new();
            // The listener lives as long as its worker, so it outlives the timer.
            worker_.loop().after(kAcceptGrace, [this, leaving = acceptor_] {
                if (acceptor_ == leaving) close();
            });
        }
        drain_connections();
    }

    void close_port() {
        close();
        drain_connections();
        close_idle_connections();
        worker_.loop().after(kClosedPortIdle, [this] {
            if (acceptor_ == nullptr) close_idle_connections();
        });
    }
    // Closes the idle HTTP/1.1 connections. Unlike HTTP/2 with its GOAWAY, HTTP/1.1 cannot tell an idle
    // client to leave. If the connections stayed open, a caller would send one failing request on each
    // connection in its pool.
    void close_idle_connections() {
        for (http::AcceptedConnection& connection : connections_) {
            const Downstream* const client = downstream_of(connection);
            if (client != nullptr && client->speaks_http2()) continue;
            const std::optional<Instant> idle_since = connection.idle_since();
            if (idle_since && worker_.loop().now() - *idle_since >= kClosedPortIdle &&
                !connection.next_request_arrived())
                connection.kill(http::AbortReason::kShutdown);
        }
    }

    void drain_connections() {
        retired_ = true;
        for (http::AcceptedConnection& c : connections_)
            c.drain();
    }
    // Closes the socket and all connections, and returns the number of aborted requests.
    std::size_t kill() {
        close();
        std::size_t aborted = 0;
        for (http::AcceptedConnection& c : connections_) {
            aborted += c.in_flight();
            c.kill(http::AbortReason::kShutdown);
        }
        return aborted;
    }

    const std::string& name() const { return name_; }
    List<http::AcceptedConnection>& connections() { return connections_; }

  private:
    // A removed listener keeps its last snapshot only while it still has connections.
    void forget_routes() {
        if (configured_ || acceptor_ != nullptr || !connections_.empty()) return;
        entry_ = nullptr;
        snapshot_.reset();
    }

    // Returns null until the connection's first request.
    static Downstream* downstream_of(const http::AcceptedConnection& connection) {
        return static_cast<Downstream*>(connection.attachment.get());
    }

    Ref<Downstream> downstream_for(http::AcceptedConnection& connection, const http::RequestHead& head) {
        Ref<Downstream> downstream(connection.attachment ? downstream_of(connection)
                                                         : new Downstream(connection, head.http2));
        // The lowest bit is set because the id 0 means "not pinned".
        if (downstream->pin_id() == 0 && http::authenticates_connection(head))
            downstream = downstream->pin_as(worker_.random().next() | 1);
        connection.attachment = Ref<RefCounted>(downstream.get());
        // A login such as NTLM is tied to one upstream connection, so the client's requests must be sent one
        // at a time.
        connection.serial = downstream->pin_id() != 0;
        return downstream;
    }

    http::RequestHandler& new_handler(http::AcceptedConnection& connection,
                                      http::ServerStream& stream) override {
        Exchange* exchange = worker_.exchanges().take([this] { return new Exchange(worker_); });
        // This is the listener's snapshot, not the worker's: the connections of a removed listener keep their
        // old routes.
        exchange->begin(stream, downstream_for(connection, stream.request()), snapshot_, *entry_);
        return *exchange;
    }
    void count_tls(tls::FailureKind kind) override {
        if (!entry_->handshakes.empty())
            entry_->handshakes[worker_.index()][static_cast<std::size_t>(kind)]->add();
    }
    bool connections_scarce() const override { return owner_.connections_scarce(); }
    void on_violation(http2::Violation kind) override {
        snapshot_->shared->http2[worker_.index()].violations[static_cast<std::size_t>(kind)]->add();
    }
    void on_streams_changed(int change) override {
        snapshot_->shared->http2[worker_.index()].streams->add(change);
    }
    void on_connection_replaced(http::AcceptedConnection& connection) override {
        connections_.push_back(connection);
    }
    void on_connection_closed(http::AcceptedConnection& connection) override {
        entry_->connections[worker_.index()]->add(-1);
        owner_.placement_.open[worker_.index()].value.fetch_sub(1, std::memory_order_relaxed);
        if (owner_.released_early_ != 0) {
            --owner_.released_early_;
        } else {
            owner_.placement_.budget.client_connections.fetch_sub(1, std::memory_order_relaxed);
        }
        if (Downstream* const downstream = downstream_of(connection)) downstream->close();
        delete &connection;
        forget_routes();
    }

    ClientConnections& owner_;
    WorkerContext& worker_;
    std::string name_;
    Ref<WorkerSnapshot> snapshot_;  // keeps entry_ alive
    const ListenerEntry* entry_ = nullptr;
    std::shared_ptr<const http::ServerLimits> limits_;
    uv::Acceptor* acceptor_ = nullptr;
    List<http::AcceptedConnection> connections_;
    bool retired_ = false;
    bool configured_ = false;
};

ClientConnections::ClientConnections(WorkerContext& worker, Placement& placement,
                                     http::ParserScratch& scratch, UpstreamSockets& upstream_sockets)
    : worker_(worker),
      loop_(worker.loop()),
      index_(worker.index()),
      placement_(placement),
      scratch_(scratch),
      upstream_sockets_(upstream_sockets) {
    if (const std::int64_t wide = wide_windows_max(); wide != INT64_MAX)
        loop_.limit_wide_windows(static_cast<std::size_t>(wide) / placement.open.size());
    upstream_sockets.on_opening = [this] { on_descriptor_needed(); };
}

ClientConnections::~ClientConnections() = default;

void ClientConnections::add_peer(ClientConnections& peer) {
    peers_.push_back(&peer);
    if (&peer != this) evictor_.add_peer(peer.evictor_);
}

void ClientConnections::configure(const Ref<WorkerSnapshot>& snapshot) {
    // A listener must exist before any worker accepts on it, because another worker may hand a connection
    // over at once.
    for (const ListenerEntry& entry : snapshot->shared->listeners) {
        auto& listener = listeners_[entry.settings->name];
        if (!listener) listener = std::make_unique<Listener>(*this, entry.settings->name);
    }
    for (auto& [name, listener] : listeners_)
        listener->configure(snapshot);
}

void ClientConnections::listen(const std::string& name, int fd, uv::SocketOrigin origin) {
    ++listening_sockets_;
    loop_.post([this, name, fd, origin] { listeners_.at(name)->open(fd, origin); });
}

void ClientConnections::unlisten(const std::string& name) {
    if (const auto it = listeners_.find(name); it != listeners_.end()) it->second->retire();
}

void ClientConnections::close_port(const std::string& name) {
    listeners_.at(name)->close_port();
}

void ClientConnections::drain_connections(const std::string& name) {
    if (const auto it = listeners_.find(name); it != listeners_.end()) it->second->drain_connections();
}

void ClientConnections::drain() {
    draining_ = true;
    for (auto& [name, listener] : listeners_)
        listener->retire();
}

std::size_t ClientConnections::stop() {
    stopped_ = true;
    std::size_t aborted = 0;
    for (auto& [name, listener] : listeners_)
        aborted += listener->kill();
    return aborted;
}

// Closes the longest-idle connection in a sample, if it has been idle for at least `idle_min`. Returns
// whether it closed one.
bool ClientConnections::close_idle_connection(Duration idle_min, IdleEvictions::Reason reason) {
    // After a thorough search has found nothing, use only the small sample for a while. Otherwise, each new
    // connection of a flood would cause a search of all busy connections.
    const bool searches_all = loop_.now() >= none_idle_until_.load(std::memory_order_relaxed);
    Victim oldest;
    for (auto& [name, listener] : listeners_) {
        listener->find_oldest(oldest, std::mem_fn(&http::AcceptedConnection::idle_since),
                              searches_all ? Search::kThorough : Search::kSample);
    }
    if (oldest.connection == nullptr) {
        if (searches_all) none_idle_until_.store(loop_.now() + kIdleMin, std::memory_order_relaxed);
        return false;
    }
    if (loop_.now() - oldest.since < idle_min) return false;

    // The descriptor is freed immediately, but on_connection_closed() runs only at the end of the loop
    // iteration. Update the count now, so that this iteration's requests see the free capacity.
    oldest.connection->kill(http::AbortReason::kShutdown);
    placement_.budget.client_connections.fetch_sub(1, std::memory_order_relaxed);
    ++released_early_;
    placement_.idle_evictions.record(reason, loop_.now());
    return true;
}

// Closes the connection whose uploads have been stalled longest. Returns false if there is none.
bool ClientConnections::close_stalled_connection() {
    Victim oldest;
    for (auto& [name, listener] : listeners_)
        listener->find_oldest(oldest, std::mem_fn(&http::AcceptedConnection::stalled_since), Search::kSample);
    if (oldest.connection == nullptr) return false;
    worker_.uploads().record_evicted(oldest.connection->in_flight());
    oldest.connection->kill(http::AbortReason::kBodyTimeout);
    return true;
}

// Returns true if connections are scarce, in which case slow clients must meet the minimum transfer rates.
// They are scarce during a shortage in the budget, or if more than half of max_connections are busy. A worker
// estimates that total by multiplying its own busy connections by the number of workers. Idle connections do
// not count, because they can be closed to admit a new client.
bool ClientConnections::connections_scarce() {
    if (worker_.budget().in_shortage(loop_.now())) return true;
    const std::int64_t half = placement_.max.load(std::memory_order_relaxed) / 2;
    if (placement_.budget.client_connections.load(std::memory_order_relaxed) <= half) return false;

    if (loop_.now() >= recount_busy_at_) {
        recount_busy_at_ = loop_.now() + kIdleMin;
        busy_connections_ = 0;
        for (auto& [name, listener] : listeners_) {
            for (const http::AcceptedConnection& connection : listener->connections())
                busy_connections_ += connection.idle_since() ? 0 : 1;
        }
    }
    return busy_connections_ * std::ssize(placement_.open) > half;
}

// Returns how long a connection may be idle before it is closed to free its file descriptor, or nullopt if
// there are enough descriptors. Idle connections are closed well before Budget::sockets_scarce() becomes
// true, because at that point requests are aborted and rejected.
std::optional<Duration> ClientConnections::idle_limit_for_descriptors() const {
    const std::int64_t all = placement_.budget.sockets_max.load(std::memory_order_relaxed);
    const std::int64_t clients = placement_.budget.client_connections.load(std::memory_order_relaxed);

    // If only a few client connections are open, keep them. Closing them would free almost no descriptors. It
    // would also let one client disconnect all others, by using up the descriptors with many HTTP/2 streams.
    if (clients <= all / 16) return std::nullopt;

    std::int64_t upstream = 0;
    for (const ClientConnections* const peer : peers_)
        upstream += peer->upstream_sockets_.open.load(std::memory_order_relaxed);
    const std::int64_t left = all - clients;
    if (3 * upstream <= 2 * left) return std::nullopt;
    return 8 * upstream <= 7 * left ? kIdleMinWithSpareDescriptors : kIdleMin;
}

// Runs for each new client or upstream connection. If this worker cannot free enough file descriptors, it
// asks the other workers to close idle connections too.
void ClientConnections::on_descriptor_needed() {
    free_descriptors();
    if (!descriptors_timer_.scheduled()) return;
    for (ClientConnections* const peer : peers_) {
        if (peer == this || peer->asked_for_descriptors_.exchange(true)) continue;
        peer->loop_.post([peer] {
            peer->asked_for_descriptors_ = false;
            peer->free_descriptors();
        });
    }
}

// Closes idle connections until there are enough file descriptors. If that fails, the timer tries again.
void ClientConnections::free_descriptors() {
    std::optional<Duration> idle_limit = stopped_ ? std::nullopt : idle_limit_for_descriptors();
    while (idle_limit && close_idle_connection(*idle_limit, IdleEvictions::Reason::kDescriptors))
        idle_limit = idle_limit_for_descriptors();
    if (idle_limit) {
        loop_.schedule(descriptors_timer_, kIdleMin);
    } else {
        loop_.cancel(descriptors_timer_);
    }
}

Evictor::Candidates ClientConnections::eviction_candidates() {
    Evictor::Candidates candidates;
    for (auto& [name, listener] : listeners_) {
        for (http::AcceptedConnection& connection : listener->connections())
            connection.add_eviction_candidates(candidates);
    }
    return candidates;
}

void ClientConnections::on_accept(Listener& listener, int fd) {
    on_descriptor_needed();
    const std::int64_t total =
        placement_.budget.client_connections.fetch_add(1, std::memory_order_relaxed) + 1;
    listener.set_narrow_windows(total >= wide_windows_max());
    const bool full = total > placement_.max.load(std::memory_order_relaxed) &&
                      !close_idle_connection(kIdleMin, IdleEvictions::Reason::kConnections);
    if (draining_ || stopped_) {
        place(listener.name(), fd, index_, full);
    } else if (full) {
        place_at_limit(listener.name(), fd, index_);
    } else if (listener.prefers_first_worker()) {
        place(listener.name(), fd, /*target=*/0, /*full=*/false);
    } else {
        std::array<std::int64_t, config::kWorkersMax> open{};
        const std::size_t count = placement_.open.size();
        for (std::size_t i = 0; i < count; ++i)
            open[i] = placement_.open[i].value.load(std::memory_order_relaxed);
        place(listener.name(), fd, place_connection({open.data(), count}, index_), /*full=*/false);
    }
}

// Handles a new connection above max_connections when this worker has no idle connection to close. The new
// connection is passed from worker to worker until one of them can close an idle connection. `acceptor` is
// the worker that accepted it. If no worker has an idle connection, a stalled upload is aborted instead.
void ClientConnections::place_at_limit(const std::string& name, int fd, std::size_t acceptor) {
    const std::size_t count = placement_.open.size();
    const std::size_t next = (index_ + 1) % count;
    for (std::size_t i = next; i != acceptor; i = (i + 1) % count) {
        ClientConnections* const peer = peers_[i];
        if (loop_.now() < peer->none_idle_until_.load(std::memory_order_relaxed)) continue;
        peer->loop_.post([peer, name, fd, acceptor] {
            if (peer->stopped_ ||
                peer->close_idle_connection(kIdleMin, IdleEvictions::Reason::kConnections)) {
                peer->place(name, fd, peer->index_, /*full=*/false);
            } else {
                peer->place_at_limit(name, fd, acceptor);
            }
        });
        return;
    }

    // If this worker has no stalled upload to abort, pass the connection to the next worker, which may have
    // one.
    const bool full = !close_stalled_connection();
    place(name, fd, full ? next : index_, full);
}

void ClientConnections::place(const std::string& name, int fd, std::size_t target, bool full) {
    placement_.open[target].value.fetch_add(1, std::memory_order_relaxed);
    if (target == index_) {
        serve(name, fd, full);
        return;
    }
    peers_[target]->loop_.post([peer = peers_[target], name, fd, full] { peer->serve(name, fd, full); });
}

// If `full`, the connection is refused unless this worker can free capacity for it.
void ClientConnections::serve(const std::string& name, int fd, bool full) {
    const auto it = listeners_.find(name);
    if (it == listeners_.end() || !it->second->has_routes() || stopped_) {
        ::close(fd);
        placement_.open[index_].value.fetch_sub(1, std::memory_order_relaxed);
        placement_.budget.client_connections.fetch_sub(1, std::memory_order_relaxed);
        return;
    }
    it->second->serve(fd, full && !close_idle_connection(kIdleMin, IdleEvictions::Reason::kConnections) &&
                              !close_stalled_connection());
}

}  // namespace outrider::proxy
