#include "config/settings/settings.h"

namespace outrider::config {

void describe(FieldVisitor& v, FieldVisitor& routing, Settings& s) {
    v.table("node", s.node, {.doc = "The identity of this sidecar."});
    v.table("runtime", s.runtime, {.doc = "The worker threads and connection limit of the process."});
    v.table("admin", s.admin, {.restart = true, .doc = "The addresses of the admin API and the admin UI."});
    v.table("log", s.log, {.doc = "Outrider's own log and the access log."});
    v.table("drain", s.drain, {.doc = "The timing of a graceful shutdown."});
    v.optional_table("trace", s.trace, {.doc = "Exports traces to an OpenTelemetry collector."});
    describe_tls(v, s.tls);
    v.tables("listener", s.listeners, {1, 256},
             {.doc = "The addresses on which the sidecar accepts requests."});
    routing.tables(
        "route", s.routes, {0, 10'000},
        {.doc = "The routing rules. The first route that matches a request decides what happens to it."});
    routing.tables("cluster", s.clusters, {0, 10'000},
                   {.doc = "The groups of upstream servers that receive requests."});
    v.named_tables("store", s.stores, 64, "a store needs a name in its table header: [store.local]",
                   {.doc = "The stores for idempotency keys, by name."});
    v.optional_table(
        "control", s.control,
        {.restart = true,
         .doc = "The control plane, which holds config versions, the service registry and leader leases."});
    v.optional_table("gossip", s.gossip,
                     {.restart = true, .doc = "Lets sidecars discover each other without a control plane."});
    v.named_tables("leadership", s.leadership, 16,
                   "a group needs a name in its table header: [leadership.NAME]",
                   {.doc = "The leader election groups, by name."});
}

void describe(FieldVisitor& v, Settings& s) {
    describe(v, v, s);
}

}  // namespace outrider::config
