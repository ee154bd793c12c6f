// Holds one worker's endpoints of a cluster, and picks one for a request by health and load.
//
// An endpoint is usable if it is healthy. In panic (too few are healthy) all endpoints are usable, except
// those at which another service has refused a request.
//
// Invariant: all()[i]->index is i. An endpoint that has left the cluster is removed(), and never picked.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <vector>

#include "base/random.h"
#include "base/ref.h"
#include "filters/routing/balancer.h"
#include "proxy/health/cluster_health.h"
#include "proxy/upstream/endpoint.h"

namespace outrider::proxy {

// True for loopback and for a Unix socket.
bool is_local_address(const uv::SocketAddress& address);

// Points to the endpoint of each call that is to be spread. An endpoint is null before its call's first
// attempt.
using CallEndpoints = std::vector<const Ref<Endpoint>*>;

class EndpointPicker {
  public:
    explicit EndpointPicker(Random& random) : random_(random) {}

    void configure(const config::ClusterSettings& settings, std::shared_ptr<ClusterHealth> health);
    // Endpoints that stay keep their identity and load. Returns the endpoints that were removed.
    std::vector<Ref<Endpoint>> set_endpoints(const EndpointSet& set);

    // Picks the endpoint for a key hash (0: none), avoiding `avoid` if possible. Returns null if no endpoint
    // is usable.
    Ref<Endpoint> pick(std::uint64_t hash, const Endpoint* avoid);
    // Picks among the usable endpoints that have the fewest of these calls.
    Ref<Endpoint> pick_least_used(const CallEndpoints& calls, const Endpoint* avoid);
    std::size_t usable_count() {
        if (endpoints_.empty()) return 0;
        if (health_seen_ != health_->version()) [[unlikely]]
            refresh_usable();
        return usable_count_;
    }
    // These two tell the state at the last pick() or usable_count().
    bool is_usable(const Endpoint& endpoint) const {
        return !endpoint.removed() && is_usable(endpoint.index);
    }
    bool panic() const { return panic_; }

    // These keep the load that the balancer compares. `latency` is unset if no response came.
    void record_begin(const Endpoint& endpoint) {
        if (!endpoint.removed()) ++loads_[endpoint.index].in_flight;
    }
    void record_end(Endpoint& endpoint, std::optional<Duration> latency, Instant now);

    ClusterHealth& health() const { return *health_; }
    const std::vector<Ref<Endpoint>>& all() const { return endpoints_; }
    const policy::EndpointLoad& load(const Endpoint& endpoint) const { return loads_[endpoint.index]; }

  private:
    static constexpr std::size_t kBitsPerWord = 64;

    bool is_usable(std::size_t i) const {
        return usable_count_ == endpoints_.size() ||
               (usable_[i / kBitsPerWord] >> (i % kBitsPerWord) & 1) != 0;
    }
    void rebuild_balancer();
    void refresh_usable();

    Random& random_;
    BalancerKind balance_{};
    std::uint32_t panic_percent_ = 0;
    std::vector<Ref<Endpoint>> endpoints_;
    std::vector<policy::EndpointLoad> loads_;  // parallel to endpoints_
    std::unique_ptr<policy::Balancer> balancer_;
    std::shared_ptr<ClusterHealth> health_;
    std::uint64_t health_seen_ = 0;      // the version behind usable_
    std::vector<std::uint64_t> usable_;  // a bit for each endpoint
    std::size_t usable_count_ = 0;
    bool panic_ = false;
};

}  // namespace outrider::proxy
