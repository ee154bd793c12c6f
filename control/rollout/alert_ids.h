// Names the alerts on which a rollout or the fleet's view decides. Sidecars send these ids in their reports,
// so the texts are part of the protocol. docs/reference/alerts.md describes each alert.
//
// A text that ends with a space is followed by the name of a route, a cluster or a listener.
#pragma once

#include <string_view>

namespace outrider::rollout::alert_ids {

inline constexpr const char* kReady = "ready";
inline constexpr const char* kVersion = "version";
inline constexpr const char* kFile = "file";
inline constexpr const char* kOwnFile = "own file";
inline constexpr const char* kOverridden = "overridden";
inline constexpr const char* kPaused = "paused ";
inline constexpr const char* kForwarding = "forwarding ";

inline constexpr const char* kQuorum = "quorum";
inline constexpr const char* kQuorumNodes = "quorum nodes";
inline constexpr const char* kQuorumSecret = "quorum secret";

// Returns true for the ids of the group above.
inline bool is_about_quorum(std::string_view id) {
    return id.starts_with(kQuorum);
}

inline constexpr const char* kTrafficFailures = "traffic failures ";
inline constexpr const char* kTrafficUnserved = "traffic unserved ";
inline constexpr const char* kTrafficBatch = "traffic batch ";
inline constexpr const char* kTrafficBudget = "traffic budget ";
inline constexpr const char* kTrafficRetries = "traffic retries ";
inline constexpr const char* kTrafficHandshakes = "traffic handshakes ";
inline constexpr const char* kTrafficShed = "traffic shed";
inline constexpr const char* kTrafficEvicted = "traffic evicted";
inline constexpr const char* kTrafficOverdue = "traffic overdue";
inline constexpr const char* kTrafficMore = "traffic more";

// Returns true for the ids of the group above.
inline bool is_about_traffic(std::string_view id) {
    return id.starts_with("traffic ");
}

}  // namespace outrider::rollout::alert_ids
