// Builds admin replies: JSON, problem details, and the same JSON as HTML tables for browsers.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include <nlohmann/json.hpp>

#include "base/time.h"
#include "proxy/admin/admin.h"

namespace outrider::proxy {

class Server;
struct ClusterReport;
struct Snapshot;
struct TrafficReport;

using Json = nlohmann::ordered_json;

// These build the contents of /clusters, /routes and /server_info.
Json clusters_json(const Server& server, const std::vector<ClusterReport>& reports);
Json routes_json(const Snapshot& snapshot);
// Builds the contents of /requests, with at most `listed_max` requests.
Json requests_json(const TrafficReport& traffic, std::size_t listed_max);
// Lists the last minute's overdue, failing, slowest and busiest paths.
Json paths_json(const TrafficReport& traffic);
// Returns null unless a route is observed.
Json repeats_json(const Snapshot& snapshot);
Json server_json(Server& server);
// Builds the contents of /rollout, or null without rollouts.
Json rollout_json(Server& server);
// Lists the groups as /leader does, but counts a group's partitions by their leaders.
Json leaders_summary_json(Server& server);
// Counts the members of gossip, and lists the first `listed_max`: those that are not ready come first.
Json members_summary_json(Server& server, std::size_t listed_max);

AdminReply json_reply(const Json& json, int status = 200);
AdminReply admin_problem(int status, std::string_view detail);
AdminReply text_reply(int status, std::string body);

// Returns the parameter's undecoded value: "1" if it has no value, empty if it is absent.
std::string query_parameter(std::string_view query, std::string_view name);

bool wants_html(const AdminRequest& request);
// Renders the reply's JSON as tables if the request accepts HTML.
AdminReply as_html(const AdminRequest& request, AdminReply reply);
void append_html_value(std::string& out, const Json& json);
std::string html_page(std::string_view title, std::string_view body);

// Formats as RFC 3339, in whole seconds and UTC.
std::string rfc3339(WallTime time);

}  // namespace outrider::proxy
