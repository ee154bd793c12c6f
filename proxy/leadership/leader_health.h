// Connects the elections to the health of the application. A group's application is the set of clusters that
// its guarded routes can reach. Runs on the main thread.
#pragma once

#include <set>
#include <string>
#include <vector>

#include "proxy/health/health_checker.h"
#include "proxy/leadership/leadership.h"
#include "proxy/snapshot/snapshot.h"

namespace outrider::proxy {

struct MemberCondition {
    bool has_version = true;  // without one, no request is served
    bool has_certificate = true;
};
// Tells each group whether this member may lead: an application that is not healthy must not.
void report_leader_health(Leadership& leadership, const Snapshot& snapshot, const HealthChecker& health,
                          MemberCondition member);

// Sends a health check to each endpoint of the group's application now.
std::vector<http::Fetch> probe_application(const Snapshot& snapshot, const HealthChecker& health,
                                           const std::string& group, const ProbeDone& done);

// Returns the clusters of the cold groups whose program does not run. Whatever responds at their endpoints is
// another process, even in a cluster with weight 0.
std::set<std::string> cold_clusters(const Leadership& leadership, const config::Settings& settings);

}  // namespace outrider::proxy
