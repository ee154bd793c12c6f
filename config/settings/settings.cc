#include "config/settings/settings.h"

namespace outrider::config {

void describe(FieldVisitor& v, FieldVisitor& routing, Settings& s) {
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

void describe(FieldVisitor& v, Settings& s) {
    describe(v, v, s);
}

}  // namespace outrider::config
