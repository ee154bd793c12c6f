// Holds what the three connection pools of a WorkerCluster share: the cluster's settings, metrics and slots.
//
// A "slot" is the right to one open connection. A worker's share of max_connections limits the slots of
// all pools together.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <string>

#include "base/http1/parser.h"
#include "base/ref.h"
#include "proxy/upstream/downstream.h"
#include "proxy/upstream/endpoint_picker.h"
#include "proxy/upstream/large_buffers.h"
#include "proxy/upstream/pending_queue.h"

namespace outrider::proxy {

// An endpoint's idle connections above kIdleKept are left over from a burst, and close after kSurplusIdle.
inline constexpr std::uint32_t kIdleKept = 64;
inline constexpr Duration kSurplusIdle = std::chrono::seconds(5);

// A worker requests port probes at most this often. That spares the main thread when a server closes
// connections all the time.
inline constexpr Duration kPortProbeGapMin = std::chrono::milliseconds(5);

// States what a request needs from its connection.
struct StreamOptions {
    Downstream* client = nullptr;  // null for a batch

    // True if the client will not reuse the upstream connection, so that the pool need not keep it
    // for this client.
    bool last_of_client = false;

    Duration connect_timeout{};
    Duration read_timeout{};

    // A connection that was idle for longer is not reused. 0 forces a new connection.
    Duration idle_max = Duration::max();

    // True if the request cannot be sent twice. An idle connection is then first checked for a pending EOF.
    bool sent_once = false;

    // A value allows pipelining. The caller must then write the whole request at once, and resend the request
    // if a pipeline hands it back.
    std::optional<PipelineUser> pipeline_user{};

    // A pipeline compares this X-Request-Id with that of each response.
    std::string_view request_id{};

    config::Protocol protocol = config::Protocol::kHttp1;
};

// Counts and limits the upstream connections of all clusters of one worker.
struct UpstreamSockets {
    ReservedIdle reserved_idle;

    // Counts all connections, idle ones included. Any thread may read this.
    std::atomic<std::int64_t> open{0};

    LargeBuffers large_buffers{};

    // Runs after `open` has counted a new connection, and before that connection takes a file descriptor.
    std::function<void()> on_opening = [] {};
};

struct PoolContext {
    // Each connection holds a reference to the cluster, which owns the pools and this context.
    RefCounted& cluster;

    uv::Loop& loop;
    const EndpointPicker& picker;
    PendingQueue& pending;
    http::ParserScratch& scratch;
    UpstreamSockets& sockets;
    const http::ParserLimits response_limits;
    const std::string name;
    config::ClusterSettings settings{};
    ClusterMetrics metrics{};
    std::shared_ptr<CookieUsers> cookie_users{};  // see ClusterEntry
    bool local = false;                           // see config::is_local()
    bool retired = false;                         // no longer configured
    std::uint32_t slots_max = 0;
    std::uint32_t slots_used = 0;
    Instant next_port_probe{};

    // Returns true if the sidecar may have to close its own port when this cluster
    // stops listening (docs/restarts.md).
    bool follows_port() const { return local && settings.limits.hold == Duration(0); }

    // Reports that a server has closed a connection, and may be exiting. With follows_port(), the port is
    // probed at once, since requests would fail until the next regular probe.
    void suspect_exit() {
        if (!follows_port() || loop.now() < next_port_probe) return;
        next_port_probe = loop.now() + kPortProbeGapMin;
        picker.health().request_port_probe();
    }

    bool has_slot() const { return slots_used < slots_max; }
    void take_slot() { ++slots_used; }
    void release_slot() {
        --slots_used;
        pending.release_soon();
    }

    // These two update the budget and the metrics. A pool also takes a connection out of the budget while
    // that connection is idle.
    void count_opened(Endpoint& endpoint) const {
        loop.budget().add_sockets(1);
        ++endpoint.connections;
        metrics.connections->add(1);
        sockets.open.fetch_add(1, std::memory_order_relaxed);
        sockets.on_opening();
    }
    void count_closed(Endpoint& endpoint) const {
        loop.budget().add_sockets(-1);
        --endpoint.connections;
        metrics.connections->add(-1);
        sockets.open.fetch_sub(1, std::memory_order_relaxed);
    }
};

}  // namespace outrider::proxy
