// Holds the settings of one sidecar as plain structs, after defaults, environment substitution and
// validation. Parts refer to each other by name, never by pointer.
//
// Each key is declared once, in the describe() below its struct. config/text/fields.h explains how.
#pragma once

#include <optional>
#include <vector>

#include "config/settings/cluster.h"
#include "config/settings/coordination.h"
#include "config/settings/idempotency.h"
#include "config/settings/listener.h"
#include "config/settings/process.h"
#include "config/settings/route.h"
#include "config/settings/tls.h"
#include "config/text/fields.h"

namespace outrider::config {

struct Settings {
    NodeSettings node;
    RuntimeSettings runtime;
    AdminSettings admin;
    LogSettings log;
    DrainSettings drain;
    std::optional<TraceSettings> trace;
    std::optional<tls::Files> tls;  // paths
    std::vector<ListenerSettings> listeners;
    std::vector<RouteSettings> routes;
    std::vector<ClusterSettings> clusters;
    std::vector<StoreSettings> stores;  // sorted by name
    std::optional<QuorumSettings> control;
    std::optional<GossipSettings> gossip;
    std::vector<LeadershipSettings> leadership;  // sorted by name
    friend bool operator==(const Settings&, const Settings&) = default;
};

// Presents the routes and clusters to `routing`, and all other sections to `v`. After a rollout these two
// parts come from different texts (config/overlay.h).
inline void describe(FieldVisitor& v, FieldVisitor& routing, Settings& s) {
    v.table("node", s.node, {.doc = "The identity of this sidecar."});
    v.table("runtime", s.runtime, {.doc = "Threads and limits of the process."});
    v.table("admin", s.admin, {.restart = true, .doc = "The addresses of the admin interface."});
    v.table("log", s.log, {.doc = "The application log and the access log."});
    v.table("drain", s.drain, {.doc = "How the sidecar stops."});
    v.optional_table("trace", s.trace, {.doc = "Sends spans to a collector."});
    describe_tls(v, s.tls);
    v.tables("listener", s.listeners, {1, 256}, {.doc = "The addresses at which requests arrive."});
    routing.tables("route", s.routes, {0, 10'000},
                   {.doc = "The first matching route decides what happens to a request."});
    routing.tables("cluster", s.clusters, {0, 10'000}, {.doc = "The sets of servers that get requests."});
    v.named_tables("store", s.stores, 64, "a store has a name, which is part of its header: [store.local]",
                   {.doc = "The stores for idempotency keys, by name."});
    v.optional_table("control", s.control,
                     {.restart = true, .doc = "The quorum that keeps versions, the registry and leases."});
    v.optional_table("gossip", s.gossip,
                     {.restart = true, .doc = "Lets sidecars find each other without a quorum."});
    v.named_tables("leadership", s.leadership, 16, "", {.doc = "The groups that elect a leader, by name."});
}

inline void describe(FieldVisitor& v, Settings& s) {
    describe(v, v, s);
}

}  // namespace outrider::config
