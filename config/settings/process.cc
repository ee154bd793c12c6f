#include "config/settings/process.h"

namespace outrider::config {
namespace {

constexpr Choice<AccessFormat> kAccessFormats[] = {{"text", AccessFormat::kText},
                                                   {"json", AccessFormat::kJson}};

}  // namespace

void describe(FieldVisitor& v, NodeSettings& s) {
    v.field("name", s.name, parse_optional_node_name,
            {.unset = "the host name",
             .values = "up to 253 letters, digits, `_`, `.`, `-`",
             .doc = "The sidecar's name, as shown in the `Via` and `Proxy-Status` headers and in "
                    "`/server_info`. An empty string selects the default."});
    v.field("service", s.service, parse_optional_node_name,
            {.doc = "The name of the service that this sidecar runs next to, as shown in `/server_info`. "
                    "Required with `[control]`, unless you use the control plane only for leader election. "
                    "In a Redis or PostgreSQL key store, it is also the default `namespace` of idempotency "
                    "keys, so give all replicas the same name."});
    v.field("address", s.address, parse_host,
            {.values = "an IP address or DNS name, without a port",
             .doc = "The address at which other machines reach this sidecar. When a listener is bound to "
                    "`0.0.0.0` or `[::]`, the service registry and gossip advertise this address for it. "
                    "Both require an IP address, not a DNS name."});
    v.field("zone", s.zone, parse_optional_node_name,
            {.doc = "The zone that this sidecar runs in, as shown in `/server_info`."});
    v.field("state", s.state, parse_directory,
            {.unset = "none",
             .values = "a directory path",
             .doc = "The sidecar's state directory, which cannot be shared. The sidecar [remembers its key "
                    "stores](../move-key-store.md#refuse-to-start-without-a-store) there. Required "
                    "for [leader election](leadership.md) with `backend = \"members\"`, which stores "
                    "the highest fencing token there. With `[control]`, the sidecar also keeps its latest "
                    "[config versions](../rollouts.md#what-a-sidecar-serves) there. On Kubernetes, an "
                    "`emptyDir` volume is enough."});
}

void describe(FieldVisitor& v, RuntimeSettings& s) {
    v.field("workers", s.workers, {0, kWorkersMax},
            {.restart = true,
             .doc = "The number of worker threads. `0` starts one per core of the container's CPU limit, or "
                    "at most two if there is no limit. More workers use more cores and keep more pooled "
                    "connections, and each gets a smaller share of a cluster's `limits.max_connections`."});
    v.field("max_connections", s.max_connections, {1, 1'000'000},
            {.doc = "The maximum number of client connections for the whole process. The default adapts to "
                    "the [file descriptor limit](../limits.md#file-descriptors); if you set a value that "
                    "does not fit, Outrider lowers it and logs a warning."});
}

void describe(FieldVisitor& v, AdminSettings& s) {
    v.field("listen", s.listen, parse_listen_or_unix,
            {.values = "a listen address or Unix socket",
             .doc = "The address of the admin API and the admin UI. Whatever the address, requests that "
                    "change state (`POST`) are accepted only from loopback or through the Unix socket (`curl "
                    "--unix-socket`)."});
    v.field("status_listen", s.status_listen, parse_listen_or_unix,
            {.unset = "none",
             .values = "a listen address or Unix socket",
             .doc = "A second address that serves only `/ready`, `/live`, `/metrics` and `/leader/GROUP`. It "
                    "is safe to expose to the kubelet and Prometheus."});
}

void describe(FieldVisitor& v, LogSettings& s) {
    v.field("level", s.level, kLogLevels,
            {.doc = "The level of Outrider's own log, which goes to stderr. `debug` and `trace` slow down "
                    "every request."});
    v.field("access", s.access, parse_access_log,
            {.values = "a file path, `\"stdout\"` or `\"off\"`",
             .restart = true,
             .doc = "Where to write the access log, which has one line per request. A file path must contain "
                    "a `/`. Send `SIGUSR1` to reopen the file after log rotation. A FIFO must already have a "
                    "reader when Outrider opens it."});
    v.field(
        "access_format", s.access_format, kAccessFormats,
        {.restart = true,
         .doc =
             "The format of the access log. Both formats have the same fields, but JSON lines are longer."});
    v.field("queries", s.queries,
            {.doc = "Whether the access log includes each request's query string. Queries often contain "
                    "passwords and tokens, as in OAuth redirects and signed URLs."});
}

void describe(FieldVisitor& v, DrainSettings& s) {
    v.field("delay", s.delay, {0s, 24h},
            {.doc = "How long the sidecar keeps accepting requests after `SIGTERM`. During this time, "
                    "`/ready` returns 503 so that load balancers stop sending traffic. Too short a delay "
                    "loses requests; a longer one only slows down the shutdown. With [socket "
                    "activation](../hosts.md#zero-downtime-restarts-with-socket-activation), there "
                    "is no delay."});
    v.field("timeout", s.timeout, {0s, 24h},
            {.doc = "How long in-flight requests may take to finish after the delay, before they are "
                    "aborted. Keep `delay` plus `timeout` below your orchestrator's grace period, which is "
                    "30 s by default on Kubernetes."});
}

void describe(FieldVisitor& v, TraceSettings& s) {
    v.field("endpoint", s.endpoint, parse_host_port,
            {.required = "endpoint = \"collector:4318\"",
             .values = "an address",
             .doc = "The address of an OpenTelemetry collector that accepts OTLP over HTTP, usually on port "
                    "4318. Outrider sends spans to the path `/v1/traces`, without TLS."});
    v.field("sample", s.sample, {0, 1},
            {.doc = "The [fraction of requests to trace](../logs-and-traces.md#sampling). A higher rate "
                    "costs CPU, because each span is built by the worker thread that serves the request."});
}

}  // namespace outrider::config
