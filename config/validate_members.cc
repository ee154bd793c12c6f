// Checks [gossip], and the clusters that rely on gossip or on the registry.
#include <algorithm>
#include <string>

#include "config/syntax.h"
#include "config/validate.h"

namespace outrider::config {

bool uses_registry(const Settings& settings) {
    return std::any_of(settings.clusters.begin(), settings.clusters.end(),
                       [](const ClusterSettings& cluster) {
                           return cluster.discover && cluster.discover->kind == DiscoverKind::kRegistry;
                       });
}

void check_members(const Settings& settings, Diagnostics& diagnostics) {
    const auto error = [&](const std::string& key, const std::string& reason) {
        diagnostics.error(diagnostics.position_of(key), key, reason);
    };
    // A sidecar that uses the quorum for leadership alone takes no part in rollouts or the registry.
    const bool leads =
        std::any_of(settings.leadership.begin(), settings.leadership.end(),
                    [](const auto& group) { return group.backend == LeadershipBackend::kControl; });
    if (settings.control && settings.node.service.empty() && (!leads || uses_registry(settings)))
        error("node.service", "is required with [control], for example service = \"ledger\"");
    for (std::size_t i = 0; i < settings.clusters.size(); ++i) {
        const ClusterSettings& cluster = settings.clusters[i];
        const std::string path = indexed("cluster", i);
        const DiscoverKind kind = cluster.discover ? cluster.discover->kind : DiscoverKind::kDns;
        if (kind == DiscoverKind::kRegistry && !settings.control)
            error(path + ".discover", "needs [control] with endpoints = [\"HOST:2379\"]");
        if (kind == DiscoverKind::kGossip && !settings.gossip) error(path + ".discover", "needs [gossip]");
        if (!cluster.health || cluster.health->prober == Prober::kAll) continue;
        if (!settings.gossip || settings.node.service.empty())
            error(path + ".health.prober", "'emergent-leader' needs [gossip] and [node] service");
    }
    if (!settings.gossip) return;
    const std::string& address = settings.node.address;
    if (!is_ip_literal(address) || address == "0.0.0.0" || address == "::")
        error("gossip", "needs the IP address of this machine in [node] address, for example \"${POD_IP}\"");
    for (const HostPort& other : settings.gossip->join) {
        if (!is_loopback(address) || is_loopback(other.host)) continue;
        diagnostics.warning(
            diagnostics.position_of("gossip.join"), "gossip.join",
            "members on other machines cannot reach this sidecar at " + address + "; set [node] address");
        break;
    }
    for (const LeadershipSettings& group : settings.leadership) {
        for (const LeadershipSettings::Member& member : group.members) {
            if (member.name == settings.node.name && member.address.port == settings.gossip->listen.port)
                error("gossip.listen", "has the port of leadership." + group.name + "; each needs its own");
        }
    }
}

}  // namespace outrider::config
