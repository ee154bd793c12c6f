// Relates a configuration to the pod, or the machine, in which the sidecar runs. Pure.
//
// deploy/kubernetes/sidecar/sidecar.yaml sets the variables that Pod reads. Elsewhere they are usually unset.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/result.h"
#include "config/load.h"
#include "config/rules/reachable_clusters.h"
#include "config/settings/settings.h"

namespace outrider::proxy {

struct Pod {
    bool in_kubernetes = false;
    bool ipv6 = false;                         // POD_IP is an IPv6 address
    std::uint16_t port = 0;                    // OUTRIDER_PORT, where Services lead
    std::optional<config::HostPort> socket{};  // OUTRIDER_SOCKET
    // `outrider inject` may not see the file, so it sets these for the options that the file must fulfil.
    std::string guard{};           // OUTRIDER_GUARD, a group
    bool shared_keys = false;      // KEYS_URL is set
    std::uint16_t probe_port = 0;  // OUTRIDER_PROBE_PORT
    // A GET of this path shows that the application speaks HTTP (OUTRIDER_CHECK_PATH). Empty: no check.
    std::string check_path{};
};
Result<Pod> read_pod(const config::EnvLookup& env);
// Returns the admin socket that OUTRIDER_SOCKET names, with or without "unix:". Empty counts as unset.
Result<std::optional<config::HostPort>> admin_socket(const config::EnvLookup& env);

// True if clients outside the pod can reach the listener.
bool is_inbound(const config::ListenerSettings& listener);
// True if a route of the listener leads elsewhere than to the application, which may then be its client.
bool has_outgoing_route(const std::vector<config::ReachableCluster>& reachable,
                        const config::ListenerSettings& listener);
// Lists the clusters behind a listener whose port follows the application's port. The list is empty unless
// each route leads only to local clusters with hold = "0s", and has no leader_guard.
std::set<const config::ClusterSettings*> clusters_that_close(
    const config::Settings& settings, const std::vector<config::ReachableCluster>& reachable,
    const std::string& listener);

// Explains what the pod expects and the file lacks: the port of its Services, its guard or its shared store.
// Empty if nothing is missing. A file without inbound listeners needs no port and no guarded route.
std::string pod_problem(const Pod& pod, const config::Settings& settings);
// Returns a warning for each store whose keys the other replicas of a workload do not see.
std::vector<std::string> store_warnings(const Pod& pod, const config::Settings& settings);

}  // namespace outrider::proxy
