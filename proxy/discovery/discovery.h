// Finds each cluster's endpoints, and reports their changes to the server. The sources are:
//   * literal addresses, and DNS names (dns_source.h)
//   * the registry in the control plane, and gossip. Both list a service's replicas, which roster.h filters
//   * the pods of a Kubernetes Service (proxy/kubernetes/service_watch.h)
//
// It runs on the main thread. A cluster whose sources do not change keeps its endpoints across a reload. The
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
#include "proxy/health/member_endpoint.h"
#include "proxy/health/readiness.h"
#include "proxy/snapshot/snapshot.h"

namespace outrider::kubernetes {
class ServiceWatch;
}

namespace outrider::proxy {

struct JoinedEndpoints {
    std::vector<EndpointAddress> endpoints;
    std::size_t left_out = 0;  // addresses above the limit
};

// Returns `literals`, followed by each further "ip:port" of the lists in `found`. It stops adding at
// config::kEndpointsMax, so that a huge DNS response cannot exhaust CPU and memory.
JoinedEndpoints join_endpoints(const std::vector<EndpointAddress>& literals,
                               std::span<const std::vector<std::string>* const> found);

// Returns the "ip:port" at which callers reach this sidecar, or an empty string if no listener fits. That is
// the address of config::advertised_listener(), with [node] address in place of a wildcard. `bound` holds
// each listener's name and address.
std::string advertised_address(const config::Settings& settings,
                               const std::vector<std::pair<std::string, uv::SocketAddress>>& bound);

// Fails if the `ca` file of a cluster cannot be loaded. It skips the files that a cluster of `in_use` already
// names, because their last good root certificates stay in use.
Result<void> check_roots(const std::vector<config::ClusterSettings>& clusters,
                         const std::vector<config::ClusterSettings>& in_use = {});

class Discovery {
  public:
    // Receives all endpoints of a cluster after a source has changed them.
    using OnChange = std::function<void(const std::string& cluster, const EndpointSet& endpoints)>;

    // `health` must outlive this object. `identity` holds this process's certificates, for clusters with TLS.
    Discovery(uv::Loop& loop, const HealthChecker& health, std::shared_ptr<const tls::Identity> identity,
              OnChange on_change);

    ~Discovery();

    // Fails if a cluster needs the Kubernetes API server, and this process has no service account.
    Result<void> check(const std::vector<config::ClusterSettings>& clusters) const;

    // Replaces the clusters, and starts their lookups. Call endpoints() afterwards for
    // their initial endpoints.
    void configure(const std::vector<config::ClusterSettings>& clusters);

    // Returns each cluster's endpoints, by the cluster's name. No set is null, but a set may be empty.
    std::unordered_map<std::string, EndpointSet> endpoints() const;

    // Returns true once each source of these clusters has delivered a result or a failure.
    bool settled(const std::set<std::string>& clusters) const;

    // Returns a failed dependency for each of these clusters whose registry, gossip or API server has failed
    // before its first result. A new sidecar must then stay unready: it would fail requests that older
    // sidecars still deliver.
    std::vector<proxy::Readiness::Dependency> dependencies(const std::set<std::string>& clusters) const;

    // Returns the current error of one of the cluster's sources, or an empty string if all work.
    std::string failure(const std::string& cluster) const;

    // Sets the endpoints of a leader_cluster(), as literal addresses. The cluster may be configured later.
    void set_leaders(const std::string& cluster, const std::vector<MemberEndpoint>& leaders);

    // --- for the registry and for gossip

    // Receives the names of all services that clusters want from one source. It may call set_instances().
    using OnWanted = std::function<void(const std::set<std::string>& services)>;

    // Registers the source of one kind. `on_wanted` then runs whenever the clusters are
    // configured or prepared.
    void follow(config::DiscoverKind kind, OnWanted on_wanted) {
        providers_[kind].on_wanted = std::move(on_wanted);
    }

    // Replaces all replicas of a service. It ignores a service that no cluster wants, and addresses that are
    // not "ip:port".
    void set_instances(config::DiscoverKind kind, const std::string& service,
                       const proxy::Instances& instances);

    // Reports that the source failed. The endpoints stay, and settled() waits no longer. set_instances()
    // clears the failure.
    void set_failure(config::DiscoverKind kind, const std::string& service, std::string why);

    // Call this after a change of health. It drops deregistered endpoints that now fail, and resolves the
    // names of failing endpoints again.
    void health_changed(const std::string& cluster);

    // --- for rollouts

    // Resolves the clusters of a proposed version ahead of time. The current clusters are also resolved until
    // forget_prepared(). So neither the switch nor a rollback finds a cluster without endpoints.
    void prepare(const std::vector<config::ClusterSettings>& clusters);

    struct Prepared {
        // This is true once each new source has delivered a result or a failure.
        bool settled = true;

        // Each warning names a new source that has failed or has no endpoint.
        std::vector<std::string> warnings;
    };

    // Returns the progress of prepare().
    Prepared prepared() const;

    // Stops the lookups that only prepare() has asked for.
    void forget_prepared();

    // Stops all lookups and watches. No callback follows.
    void close();

  private:
    class Cluster;
    struct Service {
        std::optional<proxy::Instances> instances;  // unset before the first result
        std::string failure;
    };

    // Represents one source of replicas: the registry, gossip or Kubernetes.
    struct Provider {
        OnWanted on_wanted;
        std::map<std::string, Service> services;  // the wanted ones
    };

    Service* find_service(config::DiscoverKind kind, const std::string& name);
    // Makes clusters_ match configured_ and prepared_. A cluster with unchanged sources keeps running.
    void start_clusters();
    // Tells each provider which services these clusters name, and forgets all other services.
    void want_services(const std::vector<config::ClusterSettings>& clusters);
    void watch_kubernetes(const std::set<std::string>& services);

    uv::Loop& loop_;
    const HealthChecker& health_;
    const std::shared_ptr<const tls::Identity> identity_;
    std::map<std::string, std::vector<MemberEndpoint>> leaders_;  // by cluster
    std::map<config::DiscoverKind, Provider> providers_;
    std::map<std::string, std::unique_ptr<kubernetes::ServiceWatch>> watches_;  // by Discover::name
    OnChange on_change_;
    std::vector<config::ClusterSettings> configured_;
    std::map<std::string, config::ClusterSettings> prepared_;  // by prefetch_name()
    std::unique_ptr<uv::Resolver> resolver_;
    std::unordered_map<std::string, std::shared_ptr<Cluster>> clusters_;
};

}  // namespace outrider::proxy
