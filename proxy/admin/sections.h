// Declares the parts of the admin API's replies that the overview or another handler also shows.
#pragma once

#include <cstddef>
#include <string>
#include <vector>

#include "proxy/reports/admin_reply.h"

namespace outrider::proxy {

class Gossip;
class Leadership;
class Rollouts;
class Server;
struct ClusterReport;
struct Snapshot;
struct TrafficReport;

// Builds the list of /clusters. `reports` comes from WorkerPool::collect_reports().
Json clusters_json(const Server& server, const std::vector<ClusterReport>& reports);

// Builds the list of /routes, in the order of the snapshot's listeners and their routes.
Json routes_json(const Snapshot& snapshot);

// Builds the contents of /requests, with at most `listed_max` requests.
Json requests_json(const TrafficReport& traffic, std::size_t listed_max);

// Lists the last minute's overdue, failing, slowest and busiest paths.
Json paths_json(const TrafficReport& traffic);

// Builds the contents of /server_info.
Json server_json(Server& server);

// Builds the contents of /rollout. Returns a JSON null if `rollouts` is null.
Json rollout_json(const Rollouts* rollouts);

// Returns " (GROUP: STATUS)" for each group whose members are changing, for the line of /ready.
std::string members_changes_text(const Server& server);

// Lists the groups as /leader does, but counts a group's partitions by their leaders.
Json leaders_summary_json(const Leadership& leadership);

// Counts the members of gossip, and lists up to `listed_max` of them, the unready ones first. Returns a JSON
// null if `gossip` is null.
Json members_summary_json(const Gossip* gossip, std::size_t listed_max);

}  // namespace outrider::proxy
