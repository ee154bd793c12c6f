// How a sidecar that does not lead reaches the leader: for each group, or partition of one, a cluster with
// the leader as its only endpoint, and for each guarded route a route to these clusters. Both are made from
// the file, so that forwarded requests wait, connect and are counted as all others.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "config/settings.h"

namespace outrider::config {

// What has one leader each: the group itself, or its partitions "ledger/0", "ledger/1", and so on.
std::vector<std::string> led_parts(const LeadershipSettings& group);

// For validated settings. The new routes stand behind all others, and match no request by themselves.
void add_forwarding(Settings& settings);

tls::Mode listener_tls(const Settings& settings, const RouteSettings& route);
// How this sidecar speaks TLS to another member's listener.
tls::Mode member_tls(const Settings& settings);

// No name in a file contains an '@'.
std::string leader_cluster(std::string_view part);  // "ledger@leader"
// A request is forwarded as it came, so a listener with TLS has this second cluster. A route lists these
// behind the plain ones.
std::string tls_leader_cluster(std::string_view part);  // "ledger@tls@leader"
bool is_leader_cluster(std::string_view cluster);

}  // namespace outrider::config
