#include "config/settings/cluster.h"

namespace outrider::config {
namespace {

constexpr Choice<HealthKind> kHealthKinds[] = {
    {"http", HealthKind::kHttp}, {"tcp", HealthKind::kTcp}, {"grpc", HealthKind::kGrpc}};

constexpr Choice<Prober> kProbers[] = {{"all", Prober::kAll}, {"shared", Prober::kShared}};

constexpr Choice<BalancerKind> kBalances[] = {{"round-robin", BalancerKind::kRoundRobin},
                                              {"least-request", BalancerKind::kLeastRequest},
                                              {"maglev", BalancerKind::kMaglev}};

constexpr Choice<Protocol> kProtocols[] = {{"http1", Protocol::kHttp1}, {"http2", Protocol::kHttp2}};

constexpr Choice<Reuse> kReuses[] = {{"auto", Reuse::kAuto}, {"always", Reuse::kAlways}};

}  // namespace

void describe(FieldVisitor& v, HealthSettings& s) {
    v.field("kind", s.kind, kHealthKinds,
            {.doc = "The type of check. `http` sends a GET request and expects `expect_status`. `grpc` calls "
                    "`grpc.health.v1.Health/Check` and expects `SERVING`. `tcp` only opens a connection, so "
                    "it does not detect a hung process. A single-threaded server with slow requests [needs "
                    "`tcp`](../load-balancing.md#health-checks-and-outlier-detection)."});
    v.field(
        "path", s.path, parse_path_and_query,
        {.values = "a path, with or without a query",
         .shown = s.kind == HealthKind::kHttp,
         .doc =
             "Only for `http`. The path to request. Choose one that is cheap and checks only this endpoint. "
             "If it also checks a dependency, a failure of that dependency makes all endpoints unhealthy."});
    v.field("service", s.service, parse_grpc_service,
            {.values = "up to 127 bytes",
             .shown = s.kind == HealthKind::kGrpc,
             .doc = "Only for `grpc`. The gRPC service to check. An empty name checks the whole server."});
    v.field("host", s.host, parse_authority,
            {.unset = "the endpoint's address, or its name with `tls = \"public\"`",
             .values = "`host` or `host:port`",
             .shown = s.kind != HealthKind::kTcp,
             .doc = "Not for `tcp`. The `Host` header of the check."});
    v.field(
        "port", s.port, {1, 65535},
        {.unset = "the endpoint's port",
         .doc = "Sends the check to this port on the endpoint's host, using the cluster's `tls` setting. An "
                "`http` check on a different port uses HTTP/1.1, whatever the cluster's `protocol` is."});
    v.map("headers", s.headers, MapKind::kHeaders,
          {.unset = "none",
           .values = "a table of header names and values",
           .shown = s.kind != HealthKind::kTcp,
           .doc = "Not for `tcp`. Extra headers to send with the check. They can override `User-Agent` and "
                  "`Accept`."});
    v.list("expect_status", s.expect_status, parse_expected_status, {1, 64},
           {.values = "statuses: 200 to 599, or `\"2xx\"` to `\"5xx\"`",
            .numbers = true,
            .shown = s.kind == HealthKind::kHttp,
            .doc = "Only for `http`. The statuses that pass the check. Redirects are never followed."});
    v.field("expect_body", s.expect_body, parse_any_text,
            {.unset = "any body",
             .values = "a string",
             .shown = s.kind == HealthKind::kHttp,
             .doc = "Only for `http`. A string that the response body must contain, byte for byte."});
    v.field("interval", s.interval, {10ms, 1h},
            {.doc = "How often each sidecar checks each endpoint. A shorter interval detects failures "
                    "sooner, but puts more load on the endpoints."});
    v.field("timeout", s.timeout, {1ms, 1h},
            {.unset = "500 ms plus (`unhealthy_after` − 1) × `interval`, at most 5 s",
             .doc = "The timeout for the whole check. If it is longer than `interval`, [checks "
                    "overlap](../load-balancing.md#slow-endpoints)."});
    v.field("unhealthy_after", s.unhealthy_after, {1, 100},
            {.doc = "The number of consecutive failures that make an endpoint unhealthy. Detection takes "
                    "about `unhealthy_after` × `interval`. With 1, a single lost packet can be enough."});
    v.field(
        "healthy_after", s.healthy_after, {1, 100},
        {.doc = "The number of consecutive successes that make an unhealthy endpoint healthy again. A "
                "higher number keeps a flapping endpoint out of use. One success is enough at an endpoint's "
                "first check, and after a restart while no other endpoint is usable."});
    v.field("prober", s.prober, kProbers,
            {.doc = "Which sidecars run the checks. With `shared`, [one sidecar checks on behalf of its "
                    "whole service](../service-discovery.md#shared-health-checks), which requires `[gossip]` "
                    "and `node.service`."});
}

void describe(FieldVisitor& v, OutlierSettings& s) {
    v.field("consecutive_failures", s.consecutive_failures, {1, 1000},
            {.doc = "The number of consecutive failed attempts that eject an endpoint. Connection resets, "
                    "timeouts and statuses of 500 and above count as failures. A lower number reacts sooner, "
                    "but lets a few bad requests eject a working endpoint."});
    v.field(
        "ejection", s.ejection, {1ms, 24h},
        {.doc = "How long the first ejection lasts. The time doubles with each further ejection, up to 10 "
                "times this value. A shorter time tests the endpoint again sooner, with real requests."});
    v.field("max_ejected_percent", s.max_ejected_percent, {0, 100},
            {.doc = "The maximum percentage of endpoints that can be ejected at once. The count is rounded "
                    "down, but is at least one in a cluster of several endpoints, unless this setting is 0. "
                    "[The remaining endpoints](../load-balancing.md#health-checks-and-outlier-detection) "
                    "must carry the whole load, even if the requests themselves cause the failures."});
}

void describe(FieldVisitor& v, LimitSettings& s) {
    v.field(
        "max_connections", s.max_connections, {0, 1'000'000},
        {.doc = "The maximum number of connections to all endpoints together. Use it to protect an upstream "
                "that needs a process or thread per connection. It is divided equally among the workers, "
                "with at least 1 each. [HTTP/2 has further rules](../http2.md#http2-to-upstreams)."});
    v.field("max_pending", s.max_pending, {0, 1'000'000},
            {.doc = "The maximum number of requests that wait for a connection or an endpoint. A longer "
                    "queue rides out longer pauses, but some clients may give up before their turn."});
    v.field("max_requests", s.max_requests, {0, 1'000'000},
            {.doc = "The maximum number of attempts in flight, including retries. This circuit breaker is "
                    "the upstream's last line of defense, so set it above your normal peak."});
    v.field("hold", s.hold, {0s, 5min},
            {.doc = "How long a request of any method **waits for an endpoint** when none is usable. To hide "
                    "restarts, set it longer than your service takes to start, if your clients wait that "
                    "long. With `\"0s\"`, requests get 503 immediately, and [the listener may "
                    "close](../restarts.md#close-the-port-while-your-service-is-down). With `panic_percent`, "
                    "it has no effect unless the cluster has no endpoints at all."});
}

void describe(FieldVisitor& v, PipeliningSettings& s) {
    v.field("connections", s.connections, {1, 64},
            {.doc = "The number of pipelined connections. With more, requests block each other less, but "
                    "pipelining saves less. With 1, the endpoint gets all pipelined requests in a single "
                    "order. These connections count toward `limits.max_connections`, and Outrider does not "
                    "open one when the worker has only one connection left in its share."});
    v.field("depth", s.depth, {1, 1024},
            {.doc = "The maximum number of in-flight requests on one pipelined connection."});
    v.field("stall_timeout", s.stall_timeout, {1ms, 1h},
            {.doc = "How long one response may block a pipelined connection, whether the endpoint or a slow "
                    "client causes the delay, before [the requests behind it are "
                    "resent](../pipelining.md#stalled-responses-and-broken-connections)."});
    v.field("trust_order", s.trust_order,
            {.doc = "Pipelines requests even if the endpoint does not [echo their "
                    "`X-Request-Id`](../pipelining.md#echo-the-request-id). **If the endpoint then "
                    "responds out of order, clients get each other's responses.**"});
}

void describe(FieldVisitor& v, ClusterSettings& s) {
    v.field("name", s.name, parse_name,
            {.required = "name = \"app\"",
             .values = "a name",
             .doc = "The name by which routes and metrics refer to this cluster."});
    v.list("endpoints", s.endpoints, parse_endpoint, {1, kEndpointsMax},
           {.unset = "none",
            .values = "addresses or Unix sockets",
            .doc = "The addresses of the upstream servers. Outrider resolves a DNS name and uses each of its "
                   "addresses as an endpoint. It ignores any endpoints beyond 4096 per cluster, and logs a "
                   "warning. `localhost` counts as one endpoint: Outrider tries 127.0.0.1 first, and `::1` "
                   "if that connection is refused."});
    v.field("discover", s.discover, parse_discover,
            {.unset = "none",
             .values = "`\"dns:NAME:PORT\"`, `\"registry:SERVICE\"`, `\"gossip:SERVICE\"`, "
                       "`\"kubernetes:SERVICE[.NAMESPACE]:PORT\"`",
             .doc = "Finds the endpoints through [DNS](../load-balancing.md#dns-resolution) or a [Kubernetes "
                    "Service](../kubernetes.md#call-another-service-with-service-discovery), or among [a "
                    "service's sidecars](../service-discovery.md), which requires `[control]` for "
                    "`registry:` and `[gossip]` for `gossip:`."});
    v.field("protocol", s.protocol, kProtocols,
            {.doc = "The HTTP version that the endpoints speak. With `http2`, one client's requests [share a "
                    "connection](../http2.md#http2-to-upstreams). gRPC calls always use HTTP/2."});
    v.field("reuse", s.reuse, kReuses,
            {.doc = "Whether all clients [share upstream connections](../http.md#upstream-connection-reuse). "
                    "`always` is faster for clients that reconnect for each request, but your service must "
                    "not keep per-connection state, and [with HTTP/2](../http2.md#http2-to-upstreams) one "
                    "client can make the requests of others fail."});
    v.field("balance", s.balance, kBalances,
            {.doc = "The [load balancing algorithm](../load-balancing.md#load-balancing). `round-robin` "
                    "evens out the number of requests, but not the work. `least-request` is the best choice "
                    "unless you need the sticky sessions of `maglev`."});
    v.field("hash_key", s.hash_key, parse_hash_key,
            {.unset = "none",
             .values = "`header:NAME`, `query:NAME`, `cookie:NAME`, `path`, `path:N`, `source`, `caller`",
             .doc = "The request value to hash. Required with `balance = \"maglev\"`. `path:N` is one path "
                    "segment, as in [`ranges`](route.md#sharding-by-key-range-ranges), and `source` "
                    "is the client's address."});
    v.field(
        "connect_timeout", s.connect_timeout, {1ms, 24h},
        {.doc =
             "The timeout for opening a connection. When it expires, the request goes to another endpoint, "
             "or waits for one (`limits.hold`). Outrider keeps trying the last remaining endpoint until 5 s "
             "have passed without a successful connection or a response. Linux resends a lost SYN after 1 s, "
             "so with a shorter timeout, one lost packet looks like a dead endpoint. Requests [wait "
             "longer](../http2.md#http2-to-upstreams) for a busy HTTP/2 server."});
    v.optional_field(
        "read_timeout", s.read_timeout,
        {.unset = "unset: 5m, but none for gRPC calls",
         .doc = "How long the upstream may stay silent while Outrider waits for a response, or may go "
                "without reading any of the request. It then [ends the request](../timeouts.md#timeouts), as "
                "the route's `timeout` does. `\"0s\"` disables it."},
        Range<Duration>{0s, 24h});
    v.field("idle_timeout", s.idle_timeout, {1ms, 24h},
            {.doc = "How long an idle upstream connection stays open. Keep it below the upstream's own "
                    "keep-alive timeout, or requests will be sent on connections that are closing. If the "
                    "upstream announces its timeout in a `Keep-Alive` header, Outrider follows it "
                    "automatically. Each worker keeps 64 idle connections per endpoint, plus the one that a "
                    "client connection keeps for itself, and closes any others after 5 s."});
    v.field("panic_percent", s.panic_percent, {0, 100},
            {.doc = "When less than this percentage of the endpoints is usable, Outrider assumes that the "
                    "health checks are wrong, and [uses **all** "
                    "endpoints](../load-balancing.md#health-checks-and-outlier-detection). 50 is typical for "
                    "large clusters. Keep 0 if a bad endpoint is worse than none."});
    v.field(
        "tls", s.tls, kTlsModes,
        {.values = "`off`, `mutual`, `public`",
         .doc = "The [TLS mode](../tls.md#tls-modes). Required for port 443. With `public`, if the client's "
                "`Host` is `localhost` or an IP address, Outrider replaces it with the endpoint's name."});
    v.field("server_name", s.server_name, tls::parse_server_name,
            {.unset = "each endpoint's host",
             .values = "a DNS name, IP address or SPIFFE ID",
             .doc = "The name that the server's certificate must contain. With TLS, it is required for Unix "
                    "sockets and for every type of `discover` except `dns:`."});
    v.field(
        "ca", s.ca, parse_pem_path,
        {.unset = "depends on `tls`",
         .doc =
             "The path to the root certificates that sign this cluster's server certificates. They replace "
             "the system's root certificates, or those in `[tls]`. Outrider rereads the file every 5 s."});
    v.optional_table("health", s.health,
                     {.doc = "Runs [health checks](cluster.md#health-checks-health) against each "
                             "endpoint. Unhealthy endpoints get no requests."});
    v.optional_table("outlier", s.outlier,
                     {.doc = "Enables [outlier detection](cluster.md#outlier-detection-outlier), "
                             "which temporarily ejects an endpoint when requests to it fail."});
    v.table("limits", s.limits,
            {.doc = "The [circuit breaker limits](cluster.md#circuit-breaker-limits-limits) on the "
                    "cluster's load."});
    v.optional_table("pipelining", s.pipelining,
                     {.doc = "Enables [pipelining](cluster.md#pipelining-pipelining), in which requests "
                             "share connections to an endpoint."});
}

}  // namespace outrider::config
