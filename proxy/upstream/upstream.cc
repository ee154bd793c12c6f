#include "proxy/upstream/upstream.h"

#include <algorithm>
#include <utility>

#include "base/http/stored_head.h"

namespace outrider::proxy {

namespace {
http::ParserLimits response_limits() {
    http::ParserLimits limits;
    // An upstream's headers may be larger than a client's, but are still bounded.
    limits.head_bytes_max = 256 * 1024;
    // The key store must be able to store the headers of any accepted response.
    limits.fields_max = http::kStoredFieldsMax;
    return limits;
}

void retire_multiplexed(Endpoint& endpoint) {
    Http2Pool::retire(endpoint);
    PipelinePool::retire(endpoint);
}

void close_connections(Endpoint& endpoint) {
    Http1Pool::close_idle(endpoint);
    retire_multiplexed(endpoint);
}

}  // namespace

WorkerCluster::WorkerCluster(uv::Loop& loop, http::ParserScratch& scratch, Random& random,
                             UpstreamSockets& sockets, std::string name)
    : picker_(random),
      pending_(loop, *this),
      context_{*this, loop, picker_, pending_, scratch, sockets, response_limits(), std::move(name)},
      http1_(context_),
      pipelines_(context_),
      http2_(context_) {}

void WorkerCluster::configure(const ClusterEntry& entry, unsigned worker, std::uint32_t clients_max) {
    const config::ClusterSettings& next = *entry.settings;
    const config::ClusterSettings& previous = context_.settings;

    // Replace HTTP/2 and pipelined connections if their settings have changed. Such a connection may never
    // become idle, and would then keep its old settings forever.
    const bool keep_multiplexed = next.pipelining == previous.pipelining &&
                                  next.connect_timeout == previous.connect_timeout &&
                                  next.read_timeout_or_default() == previous.read_timeout_or_default() &&
                                  next.idle_timeout == previous.idle_timeout;

    const std::uint32_t max = next.limits.max_connections;
    const auto workers = static_cast<std::uint32_t>(entry.metrics.size());
    context_.settings = next;
    context_.metrics = entry.metrics[worker];
    context_.slots_max = max == 0 ? clients_max : std::max(1U, max / workers);
    context_.cookie_users = entry.cookie_users;
    context_.retired = false;
    context_.local = config::is_local(next);

    requests_.attach(entry.requests, worker);
    picker_.configure(next, entry.health);
    pending_.configure(entry, worker);
    if (!keep_multiplexed) {
        for (const Ref<Endpoint>& endpoint : all())
            retire_multiplexed(*endpoint);
    }
    if (next.pipelining && next.pipelining->trust_order) {
        for (const Ref<Endpoint>& endpoint : all())
            PipelinePool::forget_missing_echo(*endpoint);
    }

    pending_.release_soon();
}

void WorkerCluster::set_endpoints(const EndpointSet& set) {
    for (const Ref<Endpoint>& removed : picker_.set_endpoints(set)) {
        close_connections(*removed);
        Http2Pool::supervise(*removed);
    }
    close_stale_connections();  // sets new endpoints' generations
    pending_.release_soon();
}

void WorkerCluster::close_stale_connections() {
    for (const Ref<Endpoint>& endpoint : all()) {
        if (!endpoint->address.health) continue;
        const std::uint32_t generation = endpoint->address.health->generation();
        if (endpoint->generation == generation) continue;
        endpoint->generation = generation;
        close_connections(*endpoint);
    }
}

void WorkerCluster::await_probe(const Endpoint& endpoint, Waiter& waiter) {
    waiter.probed_health_ = endpoint.address.health;
    waiter.probes_ended_ = endpoint.probes_ended;
    probe_waiters_.push_back(waiter);
}

void WorkerCluster::release_probe_waiters() {
    // Iterate over a separate list, because a released waiter may end other waiters, or wait again.
    List<Waiter> waiters;
    while (Waiter* const waiter = probe_waiters_.front())
        waiters.push_back(*waiter);
    while (Waiter* const waiter = waiters.front()) {
        if (waiter->probed_health_->probes_ended() == waiter->probes_ended_) {
            probe_waiters_.push_back(*waiter);
        } else {
            waiter->leave_list();
            waiter->on_probe_end(waiter->probed_health_->probe_refused());
        }
    }
}

void WorkerCluster::supervise_streams() const {
    for (const Ref<Endpoint>& endpoint : all())
        Http2Pool::supervise(*endpoint);
}

void WorkerCluster::close_idle() {
    http1_.close_canceled();
    for (const Ref<Endpoint>& endpoint : all())
        close_connections(*endpoint);
}

Admission WorkerCluster::admit(std::uint64_t hash, const Endpoint* avoid, config::Protocol protocol,
                               Downstream* client, Ref<Endpoint>& endpoint, const CallEndpoints* spread) {
    if (holds_all()) return Admission::kNoEndpoint;
    endpoint =
        spread != nullptr && hash == 0 ? picker_.pick_least_used(*spread, avoid) : picker_.pick(hash, avoid);
    if (!endpoint) return Admission::kNoEndpoint;
    const bool is_http2 = protocol == config::Protocol::kHttp2;

    // A "pinned" client has logged in with NTLM or Negotiate on a connection to one endpoint, so keep using
    // that endpoint. A hash key takes precedence, because it determines which endpoint has the data.
    if (client != nullptr && client->pin_id() != 0 && hash == 0) {
        Endpoint* const pinned =
            is_http2 ? http2_.pinned_endpoint(*client, avoid) : http1_.pinned_endpoint(*client, avoid);
        if (pinned != nullptr) endpoint = Ref<Endpoint>(pinned);
    }

    return check_limits(endpoint, protocol, client, /*any_endpoint=*/hash == 0);
}

// Makes room by evicting an attempt whose client has already timed out, and that only waits to store a late
// response. Otherwise, such attempts on one hung handler or endpoint could exhaust max_requests or
// max_connections for a minute.
bool WorkerCluster::evict_late(Admission why, const Endpoint& wanted) {
    for (LateAttempt& attempt : late_) {
        if (why == Admission::kRequestsBusy || attempt.endpoint().get() != &wanted ||
            may_evict_in_place(attempt)) {
            attempt.evict();
            return true;
        }
    }
    return false;
}

// Returns true if `attempt` may be evicted in favor of a request for the same endpoint. If max_connections is
// set, the eviction is not allowed while the endpoint is presumed to be working on the attempt. That limit
// protects the endpoint's processes or threads, and closing the connection would not free the process or
// thread that is handling the attempt.
bool WorkerCluster::may_evict_in_place(const LateAttempt& attempt) const {
    return context_.settings.limits.max_connections == 0 || !attempt.occupies_endpoint();
}

Admission WorkerCluster::check_limits(Ref<Endpoint>& endpoint, config::Protocol protocol, Downstream* client,
                                      bool any_endpoint) {
    if (requests_.has_reached(context_.settings.limits.max_requests)) {
        record_overflow();
        return Admission::kRequestsBusy;
    }

    const bool room =
        protocol == config::Protocol::kHttp2
            ? find_stream(endpoint, client, any_endpoint)
            : context_.has_slot() || endpoint->http1.idle_count != 0 || free_slot_for(*endpoint);
    if (room) return Admission::kYes;
    const bool pinned = protocol == config::Protocol::kHttp2 && Http2Pool::owner_for(client) != nullptr;
    return !pinned && http2_.displace() ? Admission::kYes : Admission::kConnectionsBusy;
}

// Returns true if the request can have an HTTP/2 stream, or a slot for a new connection. With `any_endpoint`,
// the stream may be at another endpoint, which then replaces `endpoint`.
bool WorkerCluster::find_stream(Ref<Endpoint>& endpoint, Downstream* client, bool any_endpoint) {
    const Downstream* const owner = Http2Pool::owner_for(client);
    if (http2_.has_slot(owner) || Http2Pool::has_stream(*endpoint, owner)) return true;
    const bool freed_slot = owner != nullptr ? http2_.evict_idle(/*pinned=*/true)
                                             : free_slot_for(*endpoint) || Http1Pool::evict_idle(*endpoint);
    if (freed_slot) return true;
    if (!any_endpoint) return false;

    // Look for a free stream at another endpoint instead of waiting for a slot. A shared HTTP/2 connection
    // may never become idle, so the wait could take hours.
    for (const Ref<Endpoint>& other : all()) {
        if (!picker_.is_usable(*other) || !Http2Pool::has_stream(*other, owner)) continue;
        endpoint = other;
        return true;
    }

    return false;
}

// Closes a connection that no request needs. Returns false if there is none.
bool WorkerCluster::free_slot_for(const Endpoint& wanted) {
    return http1_.evict_elsewhere(wanted) || http2_.evict_idle(/*pinned=*/false);
}

bool WorkerCluster::connection_available() {
    if (context_.has_slot() || http1_.has_idle() || (http1_.has_canceled() && picker_.usable_count() > 1) ||
        http2_.has_any_stream())
        return true;
    for (const LateAttempt& attempt : late_) {
        if (may_evict_in_place(attempt) || has_other(*attempt.endpoint())) return true;
    }
    return false;
}

bool WorkerCluster::wait(Waiter& waiter, Admission why) {
    if (!pending_.push(waiter, why == Admission::kConnectionsBusy)) return false;
    if (why == Admission::kNoEndpoint && no_endpoint()) pending_.record_outage();
    return true;
}

bool WorkerCluster::has_other(const Endpoint& endpoint) {
    const std::size_t usable = picker_.usable_count();
    return usable > 1 || (usable == 1 && !picker_.is_usable(endpoint));
}

http::ClientStream* WorkerCluster::begin(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                                         const http::RequestHead& head, const StreamOptions& options,
                                         PipelineGroup& group) {
    ++endpoint->requests;
    requests_.increment();
    metrics().in_flight->add(1);
    picker_.record_begin(*endpoint);
    if (options.protocol == config::Protocol::kHttp2) return http2_.begin(endpoint, handler, options);
    if (options.pipeline_user) {
        if (http::ClientStream* const stream = pipelines_.begin(
                endpoint, handler, head, *options.pipeline_user, tag_of(options.request_id), group))
            return stream;
    }

    return http1_.begin(endpoint, handler, head, options);
}

void WorkerCluster::end(Endpoint& endpoint, std::optional<Duration> latency, Instant now, bool failed) {
    if (failed) ++endpoint.failures;
    requests_.decrement();
    metrics().in_flight->add(-1);
    picker_.record_end(endpoint, latency, now);
    pending_.release_soon();
}

ClusterReport WorkerCluster::report() const {
    ClusterReport out;
    out.name = name();
    out.pending = pending_.size() + pending_.reserved();
    out.panic = picker_.panic();
    out.pipelined = context_.settings.pipelining.has_value();
    for (const Ref<Endpoint>& endpoint : all()) {
        const filters::EndpointLoad& load = picker_.load(*endpoint);
        out.endpoints.push_back(
            {.id = endpoint->address.id,
             .in_flight = load.in_flight,
             .connections = endpoint->connections,
             .idle = endpoint->http1.idle_count,
             .requests = endpoint->requests,
             .failures = endpoint->failures,
             .latency_ewma_us = load.latency_ewma_us,
             .pipelines = static_cast<std::uint32_t>(endpoint->pipelines.connections.size()),
             .pipeline_depth = PipelinePool::in_flight(*endpoint),
             .stalls = endpoint->pipelines.stalls,
             .pipelined = endpoint->pipelines.requests,
             .kept_apart = endpoint->pipelines.kept_apart,
             .waited_ms = endpoint->pipelines.waited_ms,
             .fallback = std::string(pipelines_.why_pooled(*endpoint))});
    }

    return out;
}

}  // namespace outrider::proxy
