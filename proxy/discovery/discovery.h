// Discovers each cluster's endpoints: literal addresses and DNS names (dns_source.h).
// The registry and gossip supply the instances of services, and policy::Roster decides which of those stay.
// kubernetes::ServiceWatch supplies the pods of a Service.
//
// It runs on the main thread. A cluster whose sources do not change keeps its endpoints over a reload. The
// last good result stays in use while names cannot be resolved.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <unordered_map>
#include <vector>

#include "base/uv/loop.h"
#include "base/uv/resolver.h"
#include "config/settings/settings.h"
#include "filters/routing/balancer.h"
#include "proxy/discovery/roster.h"
#include "proxy/health/health_checker.h"
#include "proxy/health/readiness.h"
#include "proxy/snapshot/snapshot.h"

namespace outrider::kubernetes {
class ServiceWatch;
}

namespace outrider::proxy {

// Holds the endpoints of all sources: `literals` unchanged, then each address once, up to
// config::kEndpointsMax. The bound keeps a DNS response from exhausting CPU and memory.
struct JoinedEndpoints {
    std::vector<EndpointAddress> endpoints;
    std::size_t left_out = 0;
};
JoinedEndpoints join_endpoints(const std::vector<EndpointAddress>& literals,
                               std::span<const std::vector<std::string>* const> found);

// Returns where callers reach this sidecar: the address of config::advertised_listener(), with [node] address
// in place of a wildcard. Empty: no listener fits. `bound`: the listeners' addresses by name.
std::string advertised_address(const config::Settings& settings,
                               const std::vector<std::pair<std::string, uv::SocketAddress>>& bound);

// Tests the `ca` file of each cluster. Skips a file that `in_use` names, whose last good roots stay in use.
Result<void> check_roots(const std::vector<config::ClusterSettings>& clusters,
                         const std::vector<config::ClusterSettings>& in_use = {});

class Discovery {
  public:
    using OnChange = std::function<void(const std::string& cluster, const EndpointSet& endpoints)>;
    Discovery(uv::Loop& loop, const HealthChecker& health, std::shared_ptr<const tls::Identity> identity,
              OnChange on_change);
    ~Discovery();

    // Fails if a cluster needs the Kubernetes API server, and this process has no service account.
    Result<void> check(const std::vector<config::ClusterSettings>& clusters) const;
    void configure(const std::vector<config::ClusterSettings>& clusters);
    // Never null for a configured cluster; may be empty while nothing has been resolved.
    std::unordered_map<std::string, EndpointSet> endpoints() const;
    // True when every name of these clusters has been looked up at least once, successfully or not.
    bool settled(const std::set<std::string>& clusters) const;
    // Lists those clusters whose registry, gossip or API server has failed before its first result. A new
    // sidecar is not ready with them: it would fail the calls that older sidecars still deliver.
    std::vector<policy::Readiness::Dependency> dependencies(const std::set<std::string>& clusters) const;
    // The last failure of a cluster's names; empty when there is none.
    std::string failure(const std::string& cluster) const;

    // Sets the endpoints of a leader_cluster(), as literal addresses. The cluster may be configured later.
    void set_leaders(const std::string& cluster, const std::vector<config::HostPort>& leaders);

    // --- for the registry and for gossip
    // Each configure() first tells `on_wanted` which services the clusters of this kind name. The callback
    // may call set_instances().
    using OnWanted = std::function<void(const std::set<std::string>& services)>;
    void follow(config::DiscoverKind kind, OnWanted on_wanted) {
        providers_[kind].on_wanted = std::move(on_wanted);
    }
    // Takes ALL instances of a service. Ignores a service that is not wanted, and addresses that are not
    // "ip:port".
    void set_instances(config::DiscoverKind kind, const std::string& service,
                       const policy::Instances& instances);
    // Reports that the source failed. The endpoints stay, and settled() waits no longer. set_instances()
    // clears the failure.
    void set_failure(config::DiscoverKind kind, const std::string& service, std::string why);
    // Call this after a change of health. It drops deregistered endpoints that now fail, and resolves the
    // names of failing endpoints again.
    void health_changed(const std::string& cluster);

    // --- for rollouts
    // Resolves the clusters that may be configured soon, and keeps resolving the current ones. Then neither
    // the switch nor a rollback finds a cluster without endpoints.
    void prepare(const std::vector<config::ClusterSettings>& clusters);
    struct Prepared {
        bool settled = true;                // all new names looked up
        std::vector<std::string> warnings;  // new sources without an endpoint
    };
    Prepared prepared() const;
    void forget_prepared();

    void close();

  private:
    class Cluster;
    struct Service {
        std::optional<policy::Instances> instances;  // unset before the first result
        std::string failure;
    };
    struct Provider {
        OnWanted on_wanted;
        std::map<std::string, Service> services;  // the wanted ones
    };
    Service* find_service(config::DiscoverKind kind, const std::string& name);
    void start_clusters();
    void want_services(const std::vector<config::ClusterSettings>& clusters);
    void watch_kubernetes(const std::set<std::string>& services);

    uv::Loop& loop_;
    const HealthChecker& health_;
    const std::shared_ptr<const tls::Identity> identity_;
    std::map<std::string, std::vector<config::HostPort>> leaders_;  // by cluster
    std::map<config::DiscoverKind, Provider> providers_;
    std::map<std::string, std::unique_ptr<kubernetes::ServiceWatch>> watches_;  // by Discover::name
    OnChange on_change_;
    std::vector<config::ClusterSettings> configured_;
    std::map<std::string, config::ClusterSettings> prepared_;  // by prefetch_name()
    std::unique_ptr<uv::Resolver> resolver_;
    std::unordered_map<std::string, std::shared_ptr<Cluster>> clusters_;
};

}  // namespace outrider::proxy
