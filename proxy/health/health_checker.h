// Runs the active health checks of clusters with [cluster.health], and owns every cluster's health.
//
// There is one checker, on the main thread, so the number of probes does not grow with the workers. It also
// ends expired ejections. policy::HealthDetector decides whether an endpoint is healthy.
//
// In any cluster, an endpoint that refused a request's connection is probed until it is back. The probe is
// the cluster's own check, or else a TCP connection. So no request is spent on finding out. That
// connection must stay open for policy::kProbeTime, because a port forwarder accepts without its application.
//
// From one request, such a forwarder looks like an application that failed on this request. So an endpoint
// that has closed a new connection gets one probe connection, which sends nothing. An application has no
// reason to close it. The endpoint stays usable meanwhile, so one failing request delays no other.
//
// Without [cluster.health], a probe's timeout takes no endpoint out: a busy application may accept late.
//
// probe.h says when a check passes. Each check opens its own connection, so it also tests whether the
// endpoint accepts. A check of another `port` cannot test that, so after a refusal a TCP connection to the
// endpoint's own port precedes it.
//
// With prober = "emergent-leader", a check is skipped while the prober's fresh result agrees with this
// sidecar's own. The prober's result alone never changes an endpoint's health.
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

struct CheckReport {
    std::uint64_t passed = 0;
    std::uint64_t failed = 0;
};

class HealthChecker {
  public:
    // Takes the Outrider-Applied of one check's response. The text is empty if the field has disappeared.
    using OnApplied = std::function<void(const std::string& applied)>;
    // `on_changed` fires when an endpoint becomes usable or unusable, and `on_check` before each check. Both
    // run on the main thread.
    HealthChecker(uv::Loop& loop, std::function<void(const std::string& cluster)> on_changed,
                  std::function<OnApplied(const std::string& cluster)> on_check);
    ~HealthChecker();

    // Adds and updates clusters, and stops checking the removed ones.
    void configure(const std::vector<config::ClusterSettings>& clusters);
    // Never null for a configured cluster.
    std::shared_ptr<ClusterHealth> health(const std::string& cluster) const;
    // Returns the endpoints with their health attached. From now on, exactly these are checked.
    EndpointSet attach(const std::string& cluster, const EndpointSet& endpoints);
    CheckReport report(const std::string& cluster) const;
    // Sends the cluster's check to each endpoint now, and adds the checks to `out`. Their results do not
    // affect health. Does nothing without [cluster.health].
    void probe(const std::string& cluster, const ProbeDone& done, std::vector<http::Fetch>& out) const;
    // Finds out whether a local cluster listens, unless it is paused. A cluster with [cluster.health] is
    // probed only if it is `followed` by a listener's port. If all endpoints refuse, they become unhealthy.
    void probe_ports(const std::string& cluster, bool followed);
    // True if all endpoints refused the last conclusive probe_ports().
    bool ports_closed(const std::string& cluster) const;
    bool paused(const std::string& cluster) const { return paused_.contains(cluster); }
    // Describes a cluster of the application for readiness. `watched` says that probe_ports() runs regularly.
    policy::Readiness::Dependency dependency(const config::ClusterSettings& cluster, bool watched) const;
    // Returns true when an endpoint of a paused cluster responds. Call it every few milliseconds after the
    // restart. An http or grpc check of the endpoint's own port decides, or else a HalfCloseProbe.
    bool poll_restart(const std::string& cluster);
    // Lists the endpoints that refused a connection or failed their checks.
    std::set<std::string> unhealthy(const std::string& cluster) const;
    // True when every endpoint of these clusters has been checked once, if it has [cluster.health].
    bool settled(const std::set<std::string>& clusters) const;
    // A paused cluster is not checked, so its endpoints keep their health. Afterwards they are checked at
    // once.
    void set_paused(const std::string& cluster, bool paused);
    // Takes all clusters whose program does not run (standby = "cold"). They are neither usable nor checked.
    // A cluster that leaves the set is probed in quick succession, and its first success decides.
    void set_cold(std::set<std::string> clusters);

    // --- for gossip
    struct Sharing {
        // Returns the number under which all callers know this check of this endpoint.
        std::function<std::uint64_t(const std::string& check, const EndpointAddress& endpoint)> subject;
        // Gets the result of each check that this sidecar made.
        std::function<void(std::uint64_t subject, bool healthy)> publish;
    };
    // Call it before the first attach().
    void share(Sharing sharing) { sharing_ = std::move(sharing); }
    // Takes the prober's results, by subject.
    void on_prober_results(const std::map<std::uint64_t, bool>& results);
    // Takes all endpoints that operators have marked, oldest first.
    void avoid(std::vector<std::string> marked);

    // Cancels all checks in flight. The loop must run one more turn, and stop before the checker's end.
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
