// Runs the active health checks of clusters with [cluster.health], and owns every cluster's health.
//
// There is one checker, on the main thread, so the number of probes does not grow with the workers. It also
// ends expired ejections. HealthDetector decides whether an endpoint is healthy.
//
// In any cluster, an endpoint that refused a request's connection is probed until it is back, so that real
// requests do not have to fail to find that out. The probe is the cluster's own check, or else a TCP
// connection. That connection must stay open for filters::kProbeTime, because a port forwarder accepts
// connections even while the service behind it is down.
//
// If an endpoint closes a new connection without a response, either a port forwarder has lost the service
// behind it, or the service has failed on that one request. To tell which, the checker opens a connection and
// sends nothing. Only a forwarder would close it. The endpoint stays usable meanwhile.
//
// Without [cluster.health], a probe that times out does not make an endpoint unhealthy, because a busy
// service may be slow to accept connections.
//
// probe.h says when a check passes. Each check opens its own connection, so it also tests whether the
// endpoint accepts connections. A check of another `port` cannot test that. So after a refusal, the checker
// first connects to the endpoint's own port.
//
// With a `timeout` above `interval`, up to `unhealthy_after` checks of an endpoint overlap. A response
// cancels the earlier checks, so one check that hangs does no harm. A timeout also fails the later checks, so
// a frozen endpoint is unhealthy after one timeout.
//
// With prober = "shared", one sidecar of a service (the prober) runs the checks and gossips its
// results. The others skip a check while the prober's recent result agrees with their own last one. The
// prober's result alone never changes an endpoint's health.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <unordered_map>
#include <vector>

#include "base/random.h"
#include "base/uv/loop.h"
#include "proxy/health/cluster_health.h"
#include "proxy/health/endpoint_address.h"
#include "proxy/health/probe.h"
#include "proxy/health/readiness.h"

namespace outrider::proxy {

// Counts the health checks of one cluster by their result.
struct CheckReport {
    std::uint64_t passed = 0;
    std::uint64_t failed = 0;
};

class HealthChecker {
  public:
    // Receives the Outrider-Applied header of a check's response. That header holds the service's replication
    // position: the last write that the service has applied. The value is empty if earlier responses had the
    // header and this one does not.
    using OnApplied = std::function<void(const std::string& applied)>;

    // `on_changed` runs after a cluster's health may have changed. `on_check` runs before each check, and
    // returns the receiver of that check's position. Both run on the main thread.
    HealthChecker(uv::Loop& loop, std::function<void(const std::string& cluster)> on_changed,
                  std::function<OnApplied(const std::string& cluster)> on_check);

    ~HealthChecker();

    // Adds and updates clusters, and stops checking the removed ones.
    void configure(const std::vector<config::ClusterSettings>& clusters);

    // Returns the health state that the workers share. The cluster must be configured.
    std::shared_ptr<ClusterHealth> health(const std::string& cluster) const;

    // Returns the interval of the cluster's checks. The cluster must be configured.
    Duration interval(const std::string& cluster) const;

    // Replaces the cluster's endpoints, and returns a copy of them with EndpointAddress::health set. For an
    // unknown cluster, it returns `endpoints` unchanged.
    EndpointSet attach(const std::string& cluster, const EndpointSet& endpoints);

    // Returns the last result of attach() for this cluster, or null.
    EndpointSet members(const std::string& cluster) const;

    // Returns zeros for an unknown cluster.
    CheckReport report(const std::string& cluster) const;

    // Sends an extra check to each endpoint now, and appends the handles to `out`. `done` gets each result,
    // which does not affect health. Does nothing without [cluster.health].
    void probe(const std::string& cluster, const ProbeDone& done, std::vector<http::Fetch>& out) const;

    // Tests with is_listening() whether a cluster on this machine listens, unless the cluster is paused.
    //
    // `closes_listener` says that a listener closes its port while this cluster is down. Then endpoints that
    // all refuse become unhealthy. Otherwise a cluster with [cluster.health] is skipped.
    void probe_ports(const std::string& cluster, bool closes_listener);

    // Probes like probe_ports(), but changes nothing. Returns nullopt if the probe is inconclusive.
    std::optional<bool> listens_now(const std::string& cluster) const;

    // Returns true if all endpoints refused the last probe_ports(). An inconclusive probe, such as a timeout,
    // leaves the result unchanged.
    bool ports_closed(const std::string& cluster) const;

    bool paused(const std::string& cluster) const { return paused_.contains(cluster); }

    // Returns the state of one of the service's clusters, as Readiness needs it. `watched` says that the
    // caller runs probe_ports() periodically.
    Readiness::Dependency dependency(const config::ClusterSettings& cluster, bool watched) const;

    // Returns true once an endpoint of a paused cluster responds. Call it every few milliseconds after the
    // restart. It uses the cluster's http or grpc check, and a HalfCloseProbe unless that check tests the
    // endpoint's own port. The cluster must be configured.
    bool poll_restart(const std::string& cluster);

    // Returns the ids of the endpoints that refused a connection or failed their checks.
    std::set<std::string> unhealthy(const std::string& cluster) const;

    // Returns true once no endpoint of these clusters waits for its first check.
    bool settled(const std::set<std::string>& clusters) const;

    // Stops or resumes a cluster's checks, for `outrider pause`. The endpoints keep their health during the
    // pause, and are checked right after it.
    void set_paused(const std::string& cluster, bool paused);

    // Replaces the set of clusters whose program does not run (standby = "cold"). Their endpoints are
    // neither usable nor checked. A cluster that leaves the set is probed rapidly, and is healthy after
    // its first success.
    void set_cold(std::set<std::string> clusters);

    // --- for gossip
    struct Sharing {
        // Returns the subject: a hash by which all sidecars identify this check of this endpoint.
        std::function<std::uint64_t(const std::string& check, const EndpointAddress& endpoint)> subject;

        // Gets the result of each check that this sidecar made.
        std::function<void(std::uint64_t subject, bool healthy)> publish;
    };

    // Enables shared results. Call it before the first attach().
    void share(Sharing sharing) { sharing_ = std::move(sharing); }

    // Takes the prober's results, which map a subject to whether its endpoint is healthy.
    void on_prober_results(const std::map<std::uint64_t, bool>& results);

    // Replaces the ids of the endpoints that operators want to avoid. The oldest mark comes first.
    void avoid(std::vector<std::string> marked);

    // Cancels all checks. The loop must then run one more turn, and must stop before the
    // checker is destroyed.
    void close();

  private:
    class Cluster;
    class Check;
    void changed(const std::string& cluster);

    uv::Loop& loop_;
    std::function<void(const std::string&)> on_changed_;
    std::function<OnApplied(const std::string&)> on_check_;
    Sharing sharing_;  // empty without gossip
    std::vector<std::string> marked_;
    std::set<std::string> paused_;
    std::set<std::string> cold_;
    Random random_;
    std::unordered_map<std::string, std::unique_ptr<Cluster>> clusters_;
};

}  // namespace outrider::proxy
