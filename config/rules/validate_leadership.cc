// Checks leadership groups together with their guarded routes, and those routes' clusters and stores.
#include <algorithm>
#include <map>
#include <set>
#include <string>
#include <string_view>

#include "base/address.h"
#include "config/rules/validate.h"
#include "config/text/diagnostics.h"
#include "config/text/syntax.h"

namespace outrider::config {
namespace {

// The list of members must be short, because every datagram of the election carries it.
constexpr std::size_t kMembersBytesMax = 768;

template <typename T>
const T* find_named(const std::vector<T>& all, const std::string& name) {
    const auto it = std::find_if(all.begin(), all.end(), [&](const T& one) { return one.name == name; });
    return it == all.end() ? nullptr : &*it;
}

// Kubernetes requires a DNS subdomain in lower case (RFC 1123). `name` has passed parse_name().
bool is_object_name(const std::string& name) {
    const std::string dotted = "." + name + ".";
    return std::none_of(name.begin(), name.end(),
                        [](char c) { return c == '_' || (c >= 'A' && c <= 'Z'); }) &&
           dotted.find("..") == std::string::npos && dotted.find(".-") == std::string::npos &&
           dotted.find("-.") == std::string::npos;
}

void check_member_list(const std::vector<LeadershipSettings::Member>& members, const std::string& path,
                       Diagnostics& diagnostics) {
    for (const LeadershipSettings::Member& member : members) {
        const auto same = std::find_if(members.begin(), members.end(),
                                       [&](const auto& other) { return other.address == member.address; });
        if (same->name != member.name)
            diagnostics.error(path + "." + key_text(member.name), "is also the address of " + same->name);
    }

    std::size_t bytes = 0;
    for (const LeadershipSettings::Member& member : members)
        bytes += member.name.size() + config::to_string(member.address).size() + 2;
    if (bytes > kMembersBytesMax)
        diagnostics.error(path, "are too long: names and addresses are limited to " +
                                    std::to_string(kMembersBytesMax) + " characters in total");
}

// The members that stay must be a majority of both lists. Otherwise the newcomers could elect a leader of
// their own if they were started without previous_members, and the change could not be abandoned.
void check_member_change(const LeadershipSettings& group, const std::string& path, Diagnostics& diagnostics) {
    std::size_t staying = 0;
    for (const LeadershipSettings::Member& member : group.members) {
        const LeadershipSettings::Member* const before = find_named(group.previous_members, member.name);
        if (before == nullptr) continue;
        ++staying;
        if (before->address != member.address)
            diagnostics.error(
                path + ".members." + key_text(member.name),
                "has a different address in previous_members; give the member at the new address a new name");
    }
    if (group.members == group.previous_members)
        diagnostics.error(path + ".previous_members",
                          "is the same as members; change members, or remove previous_members");
    if (staying <= std::max(group.members.size(), group.previous_members.size()) / 2)
        diagnostics.error(path + ".members",
                          "changes too many members at once: those that stay must be a majority of both "
                          "members and previous_members; make the change in several steps");
}

void check_group(const Settings& settings, const LeadershipSettings& group, Diagnostics& diagnostics) {
    const std::string path = "leadership." + key_text(group.name);
    if (group.standby == Standby::kCold && group.partitions != 0)
        diagnostics.error(path + ".standby",
                          "\"cold\" cannot be used with partitions: the program runs on only one replica, "
                          "but partitions have several leaders");
    if (group.standby == Standby::kCold && group.reads != Reads::kLeader)
        diagnostics.error(
            path + ".standby",
            "\"cold\" cannot be used with reads = \"followers\": the program does not run on followers");

    if (group.backend == LeadershipBackend::kKubernetes) {
        if (!is_object_name(group.name))
            diagnostics.error(path,
                              "is also the name of the Lease, so it may contain only lowercase letters and "
                              "digits, with '-' or '.' between them; rename the group");
        return;
    }
    if (group.backend == LeadershipBackend::kControl) {
        if (!settings.control)
            diagnostics.error(path + ".backend",
                              "needs [control] with endpoints = [\"HOST:2379\"], pointing to Outrider's "
                              "control plane or to etcd");
        return;
    }

    if (settings.node.state.empty())
        diagnostics.error(
            path,
            "needs [node] state = \"/var/lib/outrider\": a directory in which this sidecar stores its votes");
    check_member_list(group.members, path + ".members", diagnostics);
    check_member_list(group.previous_members, path + ".previous_members", diagnostics);
    if (!group.previous_members.empty()) check_member_change(group, path, diagnostics);
    if (!group.members.empty() && find_voter(group, settings.node.name) == nullptr)
        diagnostics.error(path + ".members", "does not list this node, " + in_quotes(settings.node.name) +
                                                 " ([node] name, by default the host name)");
}

// Returns why other members cannot forward requests to the guarded listener. Returns "" if they can, or if
// the answer depends on a DNS lookup. A member with an IPv4 address may listen on [::], because an inherited
// socket on [::] may accept IPv4 too.
std::string why_unreachable(const NodeSettings& node, const LeadershipSettings& group,
                            const ListenerSettings& listener) {
    const std::string& host = listener.listen.host;
    const bool node_is_known =
        is_ip_literal(node.address) && !is_loopback(node.address) && !is_wildcard(node.address);
    const LeadershipSettings::Member* const self = find_voter(group, node.name);
    const std::string& member_host = self != nullptr ? self->address.host : node.address;

    if (is_loopback(host) && is_ip_literal(member_host) && !is_loopback(member_host))
        return "needs a listener that other members can reach, but listener " + in_quotes(listener.name) +
               " is on loopback and this member is at " + in_quotes(member_host) + "; listen on that address";
    if (!is_wildcard(host)) return {};
    if (group.backend != LeadershipBackend::kMembers && !node_is_known)
        return "needs the IP address of this machine in [node] address, for example \"${POD_IP}\": other "
               "members forward their requests to it, and " +
               in_quotes(node.address) + " does not reach this sidecar";
    if (host == "0.0.0.0" && is_ipv6_literal(member_host) &&
        (!node_is_known || is_ipv6_literal(node.address)))
        return "needs a listener that other members can reach, but listener " + in_quotes(listener.name) +
               " accepts only IPv4 and this member is at " + in_quotes(member_host) + "; listen on [::]";
    return {};
}

void check_guard(const Settings& settings, std::size_t index, Diagnostics& diagnostics) {
    const RouteSettings& route = settings.routes[index];
    const std::string path = indexed("route", index);
    if (route.clusters.empty()) {
        diagnostics.error(
            path + ".leader_guard",
            "applies only to requests that are forwarded to a cluster; this route has no cluster");
        return;
    }

    for (const WeightedCluster& choice : route.clusters) {
        const ClusterSettings* const cluster = find_named(settings.clusters, choice.name);
        if (cluster != nullptr && !cluster->health)
            diagnostics.error(path + ".leader_guard", "needs health checks in cluster " +
                                                          in_quotes(cluster->name) +
                                                          ", for example health = { path = \"/healthz\" }: "
                                                          "an unhealthy replica must not be the leader");
    }

    if (route.idempotency) {
        const StoreSettings* const store = find_named(settings.stores, route.idempotency->store);
        if (store != nullptr && !is_shared(store->kind))
            diagnostics.error(path + ".idempotency.store",
                              "is local to this sidecar, so the next leader would not know its idempotency "
                              "keys; use a store of kind \"redis\" or \"postgres\"");
    }

    const auto other =
        std::find_if(settings.routes.begin(), settings.routes.end(),
                     [&](const RouteSettings& one) { return one.leader_guard == route.leader_guard; });
    if (other->listener != route.listener)
        diagnostics.error(path + ".leader_guard", "already guards a route of listener " +
                                                      in_quotes(other->listener) +
                                                      "; all routes of a group must use the same listener");

    const ListenerSettings* const listener = find_named(settings.listeners, route.listener);
    if (listener != nullptr && is_unix_socket(listener->listen.host))
        diagnostics.error(path + ".leader_guard",
                          "needs a TCP listener, since other members forward their requests to it");

    const LeadershipSettings* const group = find_named(settings.leadership, route.leader_guard);
    if (group == nullptr || listener == nullptr) return;
    if (const std::string why = why_unreachable(settings.node, *group, *listener); !why.empty())
        diagnostics.error(path + ".leader_guard", why);
    if (group->partitions != 0 && route.batch)
        diagnostics.error(path + ".leader_guard",
                          "refers to a group with partitions, so batch cannot be used: it would combine "
                          "requests for different leaders");
    if (group->partitions != 0 && group->reads != Reads::kLeader)
        diagnostics.error(path + ".leader_guard",
                          "refers to a group with partitions, so reads = \"followers\" cannot be used: a "
                          "position is specific to one leader");
}

// Maps each cluster's name to the groups with standby = "cold" that guard a route to that cluster.
using ColdGroups = std::map<std::string_view, std::set<std::string_view>>;

ColdGroups cold_groups_by_cluster(const Settings& settings) {
    ColdGroups out;
    for (const RouteSettings& route : settings.routes) {
        if (route.leader_guard.empty()) continue;
        const LeadershipSettings* const group = find_named(settings.leadership, route.leader_guard);
        if (group == nullptr || group->standby != Standby::kCold) continue;
        for (const WeightedCluster& choice : route.clusters)
            out[choice.name].insert(group->name);
    }
    return out;
}

// Returns the name of a cold-standby group that `route` bypasses, or "". A route bypasses a group if it uses
// one of the group's clusters without naming the group in its leader_guard.
std::string_view other_cold_group(const ColdGroups& cold_groups, const RouteSettings& route) {
    for (const WeightedCluster& choice : route.clusters) {
        const auto found = cold_groups.find(choice.name);
        if (found == cold_groups.end()) continue;
        for (const std::string_view group : found->second) {
            if (group != route.leader_guard) return group;
        }
    }
    return {};
}

// A cold standby's program runs only on the leader's replica, so a route that reaches the program without the
// group's guard would fail on every follower.
void check_cold_cluster(const Settings& settings, std::size_t index, const ColdGroups& cold_groups,
                        Diagnostics& diagnostics) {
    const std::string_view group = other_cold_group(cold_groups, settings.routes[index]);
    if (group.empty()) return;
    const std::string key = indexed("route", index);
    diagnostics.error(
        key,
        "uses the cluster of a cold standby, whose program runs only on the leader; set leader_guard = " +
            in_quotes(group));
}

}  // namespace

void check_leadership(const Settings& settings, Diagnostics& diagnostics) {
    for (const LeadershipSettings& group : settings.leadership)
        check_group(settings, group, diagnostics);

    const ColdGroups cold_groups = cold_groups_by_cluster(settings);
    for (std::size_t i = 0; i < settings.routes.size(); ++i) {
        if (!settings.routes[i].leader_guard.empty()) check_guard(settings, i, diagnostics);
        check_cold_cluster(settings, i, cold_groups, diagnostics);
    }
}

void warn_about_leadership(const Settings& settings, Diagnostics& diagnostics) {
    std::set<std::string_view> guarded;  // clusters
    for (const RouteSettings& route : settings.routes) {
        for (const WeightedCluster& choice : route.clusters) {
            if (!route.leader_guard.empty()) guarded.insert(choice.name);
        }
    }

    for (std::size_t i = 0; i < settings.clusters.size(); ++i) {
        const ClusterSettings& cluster = settings.clusters[i];
        if (!guarded.contains(cluster.name)) continue;
        for (const HostPort& endpoint : cluster.endpoints) {
            if (is_local_destination(endpoint.host)) continue;
            diagnostics.warning(indexed("cluster", i) + ".endpoints",
                                config::to_string(endpoint) +
                                    " is not a loopback address: other clients can write to it directly and "
                                    "bypass leader_guard");
            break;
        }
    }
}

}  // namespace outrider::config
