#include "proxy/upstream/upstream.h"

#include <string_view>
#include <unordered_map>

#include "base/bytes.h"
#include "base/check.h"
#include "base/http/stored_head.h"
#include "config/syntax.h"

namespace outrider::proxy {

namespace {
// An upstream's head may be larger than a client's, but is still bounded.
constexpr std::size_t kResponseHeadMax = 256 * 1024;
// Idle connections to an endpoint above this number are left over from a burst, and close sooner.
constexpr std::uint32_t kIdleKept = 64;
constexpr Duration kSurplusIdle = std::chrono::seconds(5);
// Every accepted head must be storable.
constexpr std::uint32_t kResponseFieldsMax = http::kStoredFieldsMax;

policy::BalancerKind kind_of(config::Balance balance) {
    switch (balance) {
        case config::Balance::kRoundRobin:
            return policy::BalancerKind::kRoundRobin;
        case config::Balance::kLeastRequest:
            return policy::BalancerKind::kLeastRequest;
        case config::Balance::kRingHash:
            return policy::BalancerKind::kRingHash;
        case config::Balance::kMaglev:
            return policy::BalancerKind::kMaglev;
    }
    return policy::BalancerKind::kLeastRequest;
}

// Separates two groups of requests that are released after an outage.
constexpr Duration kNextRelease = std::chrono::milliseconds(1);

// Sums over all workers. Concurrent updates may let each worker exceed a limit by one.
std::int64_t sum(const std::vector<const Gauge*>& gauges) {
    std::int64_t total = 0;
    for (const Gauge* gauge : gauges)
        total += gauge->value();
    return total;
}

bool is_local(const uv::SocketAddress& address) {
    const std::string ip = address.ip();
    // The kernel connects the wildcard addresses to loopback.
    return address.is_unix() || config::is_loopback(ip) || ip == "0.0.0.0" || ip == "::";
}

PooledConnection* newest_idle(Endpoint& endpoint, Downstream* owner) {
    for (PoolLink<PooledConnection>& link : owner != nullptr ? owner->idle : endpoint.shared_idle) {
        if (link.connection.endpoint.get() == &endpoint) return &link.connection;
    }
    return nullptr;
}
}  // namespace

WorkerCluster::WorkerCluster(uv::Loop& loop, http::ParserScratch& scratch, Random& random,
                             ReservedIdle& reserved_idle, std::string name)
    : loop_(loop), scratch_(scratch), random_(random), reserved_idle_(reserved_idle), name_(std::move(name)) {
    limits_.head_bytes_max = kResponseHeadMax;
    limits_.fields_max = kResponseFieldsMax;
}

void WorkerCluster::configure(const ClusterEntry& entry, unsigned worker, std::uint32_t clients_max) {
    const bool rebuild = entry.settings->balance != settings_.balance || !balancer_;
    const config::ClusterSettings& next = *entry.settings;
    // A pipelined connection that is never idle would keep its old timeouts forever.
    const bool keep_pipelines =
        next.channel == settings_.channel && next.connect_timeout == settings_.connect_timeout &&
        next.read_timeout == settings_.read_timeout && next.idle_timeout == settings_.idle_timeout;
    settings_ = *entry.settings;
    metrics_ = entry.metrics[worker];
    health_ = entry.health;
    health_seen_ = 0;
    in_flight_.clear();
    pending_.clear();
    for (const ClusterMetrics& metrics : entry.metrics) {
        in_flight_.push_back(metrics.in_flight);
        pending_.push_back(metrics.pending);
    }
    const std::uint32_t max = settings_.limits.max_connections;
    connections_max_ =
        max == 0 ? clients_max : std::max(1U, max / static_cast<std::uint32_t>(entry.metrics.size()));
    retired_ = false;
    if (!keep_pipelines) {
        for (const Ref<Endpoint>& e : list_)
            retire_multiplexed(*e);
    }
    if (rebuild) rebuild_balancer();
    if (waiting_count_ != 0) loop_.schedule(*this, Duration(0));
}

void WorkerCluster::set_endpoints(const EndpointSet& set) {
    // If a name resolves to the same endpoints again, the balancer keeps its position.
    const bool same = std::equal(list_.begin(), list_.end(), set->begin(), set->end(),
                                 [](const auto& had, const auto& has) {
                                     return had->address.id == has.id && had->address.weight == has.weight;
                                 });
    std::vector<Ref<Endpoint>> old;
    old.swap(list_);
    std::vector<policy::EndpointLoad> old_loads;
    old_loads.swap(loads_);
    // Each duplicate of an address is an endpoint of its own.
    std::unordered_multimap<std::string_view, std::size_t> known(old.size());
    for (std::size_t i = old.size(); i-- != 0;)
        known.emplace(old[i]->address.id, i);
    for (const EndpointAddress& address : *set) {
        Ref<Endpoint> endpoint;
        // Connections with different TLS options close with their old endpoint.
        if (const auto it = known.find(address.id);
            it != known.end() && old[it->second]->address.tls == address.tls) {
            endpoint = std::move(old[it->second]);
            old[it->second].reset();
            known.erase(it);  // before its key dangles
        }
        loads_.push_back(endpoint ? old_loads[endpoint->index] : policy::EndpointLoad{});
        if (!endpoint) endpoint = Ref<Endpoint>(new Endpoint);
        endpoint->address = address;
        endpoint->local = is_local(address.address);
        endpoint->index = list_.size();
        list_.push_back(std::move(endpoint));
    }
    for (const Ref<Endpoint>& gone : old) {
        if (!gone) continue;
        gone->index = Endpoint::kRemoved;
        while (!gone->idle.empty())
            gone->idle.front()->abandon();
        retire_multiplexed(*gone);
    }
    health_seen_ = 0;
    if (!same) rebuild_balancer();
    if (waiting_count_ != 0) loop_.schedule(*this, Duration(0));
}

void WorkerCluster::rebuild_balancer() {
    std::vector<policy::BalancerEndpoint> endpoints;
    for (const Ref<Endpoint>& e : list_)
        endpoints.push_back({e->address.id, e->address.weight});
    balancer_ = policy::make_balancer(kind_of(settings_.balance), endpoints);
}

void WorkerCluster::refresh_usable() {
    health_seen_ = health_->version();
    usable_.assign((list_.size() + 63) / 64, 0);
    usable_count_ = 0;
    std::size_t healthy = 0;
    // Only the most preferred priority that has a usable endpoint is used.
    std::uint16_t priority = 0;
    for (std::size_t i = 0; i < list_.size(); ++i) {
        const EndpointAddress& address = list_[i]->address;
        if (address.health && !address.health->usable()) continue;
        ++healthy;
        if (usable_count_ != 0 && address.priority > priority) continue;
        if (usable_count_ != 0 && address.priority < priority) {
            usable_.assign(usable_.size(), 0);
            usable_count_ = 0;
        }
        priority = address.priority;
        usable_[i / 64] |= std::uint64_t{1} << (i % 64);
        ++usable_count_;
    }
    panic_ = policy::panic(healthy, list_.size(), settings_.panic_percent);
    if (panic_) usable_count_ = list_.size();
}

Ref<Endpoint> WorkerCluster::pick(std::uint64_t hash, const Endpoint* avoid) {
    if (list_.empty()) return {};
    if (health_seen_ != health_->version()) [[unlikely]]
        refresh_usable();
    if (usable_count_ == 0) return {};
    const bool all = usable_count_ == list_.size();
    if (avoid != nullptr && avoid->index != Endpoint::kRemoved && usable_count_ > 1) {
        const auto other = [&](std::size_t i) {
            return i != avoid->index && (all || (usable_[i / 64] >> (i % 64) & 1) != 0);
        };
        const auto index = balancer_->pick(hash, loads_, policy::Usable(other), random_);
        if (index) return list_[*index];
    }
    if (list_.size() == 1) return list_.front();
    const auto index = balancer_->pick(
        hash, loads_, all ? policy::Usable::all() : policy::Usable::bitmap(usable_.data()), random_);
    return index ? list_[*index] : Ref<Endpoint>();
}

bool WorkerCluster::has_other(const Endpoint& endpoint) {
    return !no_endpoint() && usable_count_ > (is_usable(endpoint) ? 1 : 0);
}

bool WorkerCluster::is_usable(const Endpoint& endpoint) const {
    const std::size_t i = endpoint.index;
    const bool all = usable_count_ == list_.size();
    return i != Endpoint::kRemoved && (all || (usable_[i / 64] >> (i % 64) & 1) != 0);
}

bool WorkerCluster::connection_available() const {
    return open_ < connections_max_ || total_idle_ > 0 || (!canceled_.empty() && usable_count_ > 1) ||
           (http2_scratch_ &&
            std::any_of(list_.begin(), list_.end(), [](const auto& e) { return e->has_free_stream(); }));
}

Admission WorkerCluster::admit(std::uint64_t hash, const Endpoint* avoid, config::Protocol protocol,
                               Downstream* client, Ref<Endpoint>& endpoint) {
    endpoint = pick(hash, avoid);
    if (!endpoint) return Admission::kNoEndpoint;
    // A tied client is logged in at one endpoint. A hash key still wins, since it says where the data is.
    if (client != nullptr && client->tie() != 0 && hash == 0) {
        Endpoint* const tied = protocol == config::Protocol::kHttp2 ? tied_http2_endpoint(*client, avoid)
                                                                    : tied_endpoint(*client, avoid);
        if (tied != nullptr) endpoint = Ref<Endpoint>(tied);
    }
    const std::uint32_t requests_max = settings_.limits.max_requests;
    if (requests_max != 0 && sum(in_flight_) >= requests_max) return Admission::kRequestsBusy;
    const bool room = protocol == config::Protocol::kHttp2
                          ? find_stream(endpoint, client, hash == 0)
                          : open_ < connections_max_ || !endpoint->idle.empty() || make_room(*endpoint);
    return room ? Admission::kYes : Admission::kConnectionsBusy;
}

Endpoint* WorkerCluster::tied_endpoint(Downstream& client, const Endpoint* avoid) {
    for (const PoolLink<PooledConnection>& link : client.idle) {
        Endpoint* const endpoint = link.connection.endpoint.get();
        if (link.connection.cluster.get() == this && endpoint != avoid && is_usable(*endpoint))
            return endpoint;
    }
    return nullptr;
}

// Closes another endpoint's connection to make room for `wanted`: the longest idle one, or one whose request
// was canceled. Otherwise a hanging endpoint would eventually hold every connection slot.
bool WorkerCluster::make_room(const Endpoint& wanted) {
    http::ClientConnection* oldest = nullptr;
    for (const Ref<Endpoint>& e : list_) {
        if (e.get() == &wanted) continue;
        http::ClientConnection* const last = e->idle.back();
        if (last != nullptr && (oldest == nullptr || last->idle_since() < oldest->idle_since()))
            oldest = last;
    }
    if (oldest == nullptr) {
        const auto elsewhere = std::find_if(canceled_.begin(), canceled_.end(), [&](const auto* c) {
            return static_cast<const PooledConnection*>(c)->endpoint.get() != &wanted;
        });
        if (elsewhere == canceled_.end()) return close_idle_http2(false);
        oldest = *elsewhere;
    }
    oldest->abandon();
    return true;
}

bool WorkerCluster::wait(Waiter& waiter, Admission why) {
    const std::uint32_t max = settings_.limits.max_pending;
    if (max != 0 && sum(pending_) >= max) return false;
    waiters_.push_back(waiter);
    waiter.for_connection = why == Admission::kConnectionsBusy;
    if (waiter.for_connection) ++waiting_for_connection_;
    ++waiting_count_;
    metrics_.pending->add(1);
    if (why == Admission::kNoEndpoint && no_endpoint()) recovery_.begin(loop_.now());
    return true;
}

void WorkerCluster::stop_waiting(Waiter& waiter) {
    if (!waiter.in_list()) return;
    waiter.leave_list();
    --waiting_count_;
    if (waiter.for_connection) --waiting_for_connection_;
    metrics_.pending->add(-1);
    if (waiting_count_ == 0) recovery_.end();
}

bool WorkerCluster::no_endpoint() {
    if (list_.empty()) return true;
    if (health_seen_ != health_->version()) refresh_usable();
    return usable_count_ == 0;
}

void WorkerCluster::release_waiting() {
    const Ref<WorkerCluster> self(this);
    // When the last endpoint goes, all waiters are released once. They rejoin the list in order, or are
    // refused.
    const bool release_all = waiting_for_connection_ != 0 && no_endpoint();
    // A released waiter may rejoin at the end of the list. The count keeps it from being visited twice.
    const std::size_t all = waiting_count_;
    for (std::size_t released = 0; released != all && waiting_count_ != 0; ++released) {
        if (!release_all && (no_endpoint() || !connection_available() || !may_release(released))) return;
        Waiter& waiter = *waiters_.front();
        stop_waiting(waiter);
        waiter.on_may_start();
    }
}

// After an outage, each response releases more waiters (policy::Recovery). The timer checks again if a
// response is late, or if more waiters may start than one turn allows.
bool WorkerCluster::may_release(std::size_t released) {
    if (!recovery_.active()) return true;
    const bool room = shared_idle_ != 0 || awaiting_first_response_ < recovery_.limit(loop_.now());
    if (room && released < policy::Recovery::kPerTurnMax) return true;
    const Duration soon = room ? kNextRelease : policy::Recovery::kGrowthDelay;
    if (!scheduled() || deadline() > loop_.now() + soon) loop_.schedule(*this, soon);
    return false;
}

void WorkerCluster::on_timeout(Instant) {
    const uv::Loop::Event event(loop_);
    release_waiting();
}

http::ClientStream& WorkerCluster::begin(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                                         const http::RequestHead& head, const StreamOptions& options) {
    ++endpoint->requests;
    metrics_.in_flight->add(1);
    if (endpoint->index != Endpoint::kRemoved) ++loads_[endpoint->index].in_flight;
    if (options.protocol == config::Protocol::kHttp2) return begin_http2(endpoint, handler, options);
    const bool is_head = head.method == http::Method::kHead;
    if (options.can_pipeline) {
        UpstreamPipeline* const pipeline = pipeline_for(endpoint, options.cls);
        if (pipeline != nullptr) return pipeline->join(handler, is_head, loop_.now());
    }
    PooledConnection& own = connection(endpoint, options);
    own.bind(handler, {.head = is_head,
                       .upgrade_asked = head.upgrade,
                       .last = http::has_unexpected_body(head) || (own.client && options.last_of_client),
                       .read_timeout = options.read_timeout});
    return own;
}

Downstream* WorkerCluster::owner_for(const Endpoint& endpoint, const StreamOptions& options) const {
    const bool shares = settings_.reuse == config::Reuse::kAlways || !endpoint.local ||
                        settings_.channel.mode == config::ChannelMode::kPipelined;
    return options.client != nullptr && (!shares || options.client->tie() != 0) ? options.client : nullptr;
}

PooledConnection* WorkerCluster::take_idle(Endpoint& endpoint, Downstream* owner,
                                           const StreamOptions& options) {
    PooledConnection* idle = newest_idle(endpoint, owner);
    // An exiting upstream closes all its connections, and the loop may not have noticed yet.
    while (idle != nullptr && options.sent_once && idle->end_arrived()) {
        idle->abandon();
        idle = newest_idle(endpoint, owner);
    }
    if (idle == nullptr) return nullptr;
    if (options.idle_max == Duration(0) || loop_.now() - idle->idle_since() > options.idle_max) {
        // A server with few workers might not accept the new connection while the old one is open.
        idle->abandon();
        return nullptr;
    }
    unlink(*idle);
    return idle;
}

PooledConnection& WorkerCluster::connection(const Ref<Endpoint>& endpoint, const StreamOptions& options) {
    Downstream* const owner = owner_for(*endpoint, options);
    if (PooledConnection* const idle = take_idle(*endpoint, owner, options)) return *idle;
    // admit() has counted on the slot of an idle connection.
    if (open_ >= connections_max_ && !endpoint->idle.empty()) endpoint->idle.back()->abandon();
    auto* connection = new PooledConnection(loop_, *this, limits_, scratch_);
    connection->endpoint = endpoint;
    connection->cluster = Ref<WorkerCluster>(this);
    connection->client = Ref<Downstream>(owner);
    connection->set_idle_timeout(settings_.idle_timeout);
    ++endpoint->connections;
    ++open_;
    ++awaiting_first_response_;
    metrics_.connections->add(1);
    connection->open(endpoint->address.address, options.connect_timeout, endpoint->address.tls);
    return *connection;
}

void WorkerCluster::record_response(Duration latency) {
    if (waiting_count_ == 0) [[likely]]
        return;
    recovery_.on_response(latency, loop_.now());
    release_soon();
}

void PooledConnection::cancel() {
    cluster->cancel(*this);
}

void WorkerCluster::cancel(PooledConnection& connection) {
    if (settings_.limits.max_connections == 0 || retired_) {
        connection.abandon();
    } else if (connection.leave()) {
        canceled_.insert(&connection);
    }
}

void WorkerCluster::end(Endpoint& endpoint, Duration latency, Instant now, bool failed) {
    metrics_.in_flight->add(-1);
    if (failed) ++endpoint.failures;
    if (endpoint.index == Endpoint::kRemoved) return;
    auto& load = loads_[endpoint.index];
    if (load.in_flight > 0) --load.in_flight;
    if (waiting_count_ != 0) [[unlikely]]
        release_soon();
    // With one endpoint there is nothing to compare.
    if (latency >= Duration(0) && list_.size() > 1) {
        load.latency_ewma_us = policy::ewma_update(
            load.latency_ewma_us, static_cast<double>(latency.count()) / 1000.0, now - endpoint.last_sample);
        endpoint.last_sample = now;
    }
}

void WorkerCluster::overtaken(Endpoint& endpoint, Duration elapsed, Instant now) {
    if (endpoint.index == Endpoint::kRemoved) return;
    auto& load = loads_[endpoint.index];
    load.latency_ewma_us =
        policy::ewma_overtaken(load.latency_ewma_us, static_cast<double>(elapsed.count()) / 1000.0);
    endpoint.last_sample = now;
}

void WorkerCluster::close_idle() {
    while (!canceled_.empty())
        (*canceled_.begin())->abandon();
    for (const Ref<Endpoint>& e : list_) {
        while (!e->idle.empty())
            e->idle.front()->abandon();
        retire_multiplexed(*e);
    }
}

void WorkerCluster::unlink(PooledConnection& connection) {
    if (!connection.in_list()) return;  // not idle
    connection.leave_list();
    connection.link.leave_list();
    --connection.endpoint->idle_count;
    --total_idle_;
    if (connection.client) {
        reserved_idle_.remove(connection);
    } else {
        --shared_idle_;
    }
}

void WorkerCluster::on_connection_first_response(http::ClientConnection& connection) {
    static_cast<PooledConnection&>(connection).has_responded = true;
    --awaiting_first_response_;
}

void WorkerCluster::on_connection_idle(http::ClientConnection& idle) {
    auto& connection = static_cast<PooledConnection&>(idle);
    Endpoint& endpoint = *connection.endpoint;
    Downstream* const client = connection.client.get();
    if (retired_ || endpoint.index == Endpoint::kRemoved || (client != nullptr && client->closed())) {
        connection.abandon();
        return;
    }
    // A client keeps one connection to the endpoint, however many other clients there are.
    const bool spare = client == nullptr || newest_idle(endpoint, client) != nullptr;
    if (client != nullptr) {
        client->idle.push_front(connection.link);
    } else {
        endpoint.shared_idle.push_front(connection.link);
        ++shared_idle_;
    }
    endpoint.idle.push_front(connection);
    ++endpoint.idle_count;
    ++total_idle_;
    if (spare && endpoint.idle_count > kIdleKept)
        connection.close_when_idle_for(std::min(settings_.idle_timeout, kSurplusIdle));
    // This may close the connection, so the connection must be in all its other lists by now.
    if (client != nullptr) reserved_idle_.add(connection);
    if (waiting_count_ != 0) [[unlikely]]
        release_waiting();
}

void WorkerCluster::on_connection_gone(http::ClientConnection& connection) {
    Endpoint& endpoint = *static_cast<PooledConnection&>(connection).endpoint;
    canceled_.erase(&connection);
    unlink(static_cast<PooledConnection&>(connection));
    --endpoint.connections;
    --open_;
    if (!static_cast<PooledConnection&>(connection).has_responded) --awaiting_first_response_;
    metrics_.connections->add(-1);
    // Waiters must not start from within the teardown of another exchange's connection.
    if (waiting_count_ != 0) [[unlikely]]
        loop_.schedule(*this, Duration(0));
}

void WorkerCluster::on_connection_closed(http::ClientConnection& connection) {
    delete static_cast<PooledConnection*>(&connection);
}

}  // namespace outrider::proxy
