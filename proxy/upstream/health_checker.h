// Heartbeats: asks each endpoint of the clusters with [cluster.health] at an interval, and keeps every cluster's health.
//
// Main thread, once for the whole process: what is asked does not grow with the workers. Also ends ejections when their time
// is up. The verdict on an endpoint is policy::HealthDetector's.
//
// An endpoint that refused a request's connection is asked until it is back, in any cluster: with the cluster's own check, or
// else with a TCP connection. So no request is spent on finding out.
//
// A check succeeds when, within `timeout` from its connecting: kind tcp: the connection stands; kind http: GET path is answered
// with 200 to 299 and a body that ends within 64 KiB. Redirects are failures: what they point to may be another server. Each check has a
// connection of its own, so that it also sees whether the endpoint accepts.
//
// With prober = "emergent-leader" a check is left out while the prober's fresh verdict agrees with this sidecar's own. A verdict
// alone never changes an endpoint's health.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <unordered_map>
#include <vector>

#include "base/http1/parser.h"
#include "base/random.h"
#include "base/uv/loop.h"
#include "config/settings.h"
#include "proxy/snapshot.h"
#include "proxy/upstream/cluster_health.h"
#include "proxy/upstream/probe.h"

namespace outrider::proxy {

struct CheckReport {
    std::uint64_t passed = 0;
    std::uint64_t failed = 0;
};

class HealthChecker {
  public:
    // on_changed: some endpoint of the cluster became usable or unusable. on_applied: the Outrider-Applied of a response. Main thread.
    HealthChecker(uv::Loop& loop, std::function<void(const std::string& cluster)> on_changed,
                  std::function<void(const std::string& cluster, const std::string& applied)> on_applied);
    ~HealthChecker();

    // For clusters that are new too. Those that are gone are no longer checked.
    void configure(const std::vector<config::ClusterSettings>& clusters);
    // Never null for a configured cluster.
    std::shared_ptr<ClusterHealth> health(const std::string& cluster) const;
    // The same endpoints with their health; from here on they, and only they, are checked.
    EndpointSet attach(const std::string& cluster, const EndpointSet& endpoints);
    CheckReport report(const std::string& cluster) const;
    // Lists the endpoints that refused a connection or failed their checks.
    std::set<std::string> unhealthy(const std::string& cluster) const;
    // Every endpoint of the clusters with [cluster.health] has been asked once.
    bool settled() const;

    // --- for gossip
    struct Sharing {
        // Returns the number under which all callers know this check of this endpoint.
        std::function<std::uint64_t(const std::string& check, const EndpointAddress& endpoint)> subject;
        // Gets the verdict after each check that this sidecar made.
        std::function<void(std::uint64_t subject, bool healthy)> tell;
    };
    // Call it before the first attach().
    void share(Sharing sharing) { sharing_ = std::move(sharing); }
    // Takes the prober's verdicts, by subject.
    void hear(const std::map<std::uint64_t, bool>& verdicts);
    // Takes all endpoints that operators have marked, oldest first.
    void avoid(std::vector<std::string> marked);

    // Ends every check under way; the loop has to turn once more.
    void close();

  private:
    class Cluster;
    class Check;
    void changed(const std::string& cluster);

    uv::Loop& loop_;
    std::function<void(const std::string&)> on_changed_;
    std::function<void(const std::string&, const std::string&)> on_applied_;
    Sharing sharing_;  // empty without gossip
    std::vector<std::string> marked_;
    Random random_;
    http::ParserScratch scratch_;
    std::unordered_map<std::string, std::unique_ptr<Cluster>> clusters_;
    std::shared_ptr<bool> alive_;
};

}  // namespace outrider::proxy
