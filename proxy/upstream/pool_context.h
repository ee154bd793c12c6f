// What the three connection pools of a cluster have in common: its settings, and its connection slots.
//
// A slot is the right to one open connection. A worker's share of max_connections bounds the slots of all
// pools together.
#pragma once

#include <cstdint>
#include <string>

#include "base/http1/parser.h"
#include "base/ref.h"
#include "proxy/upstream/endpoint_picker.h"
#include "proxy/upstream/pending_queue.h"

namespace outrider::proxy {

// Idle connections to an endpoint above this number are left over from a burst, and close sooner.
inline constexpr std::uint32_t kIdleKept = 64;
inline constexpr Duration kSurplusIdle = std::chrono::seconds(5);
// This spares the main thread when a server ends connections all the time.
inline constexpr Duration kPortProbeGapMin = std::chrono::milliseconds(5);

// States what a request needs from its connection.
struct StreamOptions {
    Downstream* client = nullptr;  // null for a batch
    // No later request may use a connection that belongs to this client.
    bool last_of_client = false;
    Duration connect_timeout{};
    Duration read_timeout{};
    // A connection that was idle for longer is not reused. 0 forces a new connection.
    Duration idle_max = Duration::max();
    // The request cannot be sent twice, so an idle connection is first checked for a pending EOF.
    bool sent_once = false;
    // If this is set, the caller writes the whole request at once, and resends it if a pipeline returns it.
    std::optional<policy::PipelineUser> pipeline_user{};
    config::Protocol protocol = config::Protocol::kHttp1;
};

struct PoolContext {
    // Each connection holds a reference to the cluster, which owns the pools and this context.
    RefCounted& cluster;
    uv::Loop& loop;
    const EndpointPicker& picker;
    PendingQueue& pending;
    http::ParserScratch& scratch;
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

    // True if the sidecar's port may have to close with this cluster's ports (docs/recipes/replicas.md).
    bool follows_port() const { return local && settings.limits.hold == Duration(0); }
    // A server that ends a connection may be exiting. Each request until the next regular probe would fail.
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

    // A connection counts in the budget, except while it is idle in its pool.
    void count_opened(Endpoint& endpoint) const {
        loop.budget().add_sockets(1);
        ++endpoint.connections;
        metrics.connections->add(1);
    }
    void count_closed(Endpoint& endpoint) const {
        loop.budget().add_sockets(-1);
        --endpoint.connections;
        metrics.connections->add(-1);
    }
};

}  // namespace outrider::proxy
