#include "config/settings/cluster.h"

namespace outrider::config {
namespace {

constexpr Choice<HealthKind> kHealthKinds[] = {
    {"http", HealthKind::kHttp}, {"tcp", HealthKind::kTcp}, {"grpc", HealthKind::kGrpc}};

constexpr Choice<Prober> kProbers[] = {{"all", Prober::kAll}, {"emergent-leader", Prober::kEmergentLeader}};

constexpr Choice<ChannelMode> kChannelModes[] = {{"pooled", ChannelMode::kPooled},
                                                 {"pipelined", ChannelMode::kPipelined}};

constexpr Choice<BalancerKind> kBalances[] = {{"round-robin", BalancerKind::kRoundRobin},
                                              {"least-request", BalancerKind::kLeastRequest},
                                              {"maglev", BalancerKind::kMaglev}};

constexpr Choice<Protocol> kProtocols[] = {{"http1", Protocol::kHttp1}, {"http2", Protocol::kHttp2}};

constexpr Choice<Reuse> kReuses[] = {{"auto", Reuse::kAuto}, {"always", Reuse::kAlways}};

}  // namespace

void describe(FieldVisitor& v, HealthSettings& s) {
    v.field("kind", s.kind, kHealthKinds,
            {.doc = "`http` sends a GET and expects `expect_status`. `tcp` only connects, so it does not "
                    "notice a process that hangs. A server with one thread and slow requests [needs "
                    "`tcp`](../explanations/resilience.md#health-checks-and-ejection). `grpc` asks "
                    "`grpc.health.v1.Health/Check` and expects SERVING."});
    v.field("path", s.path, parse_path_and_query,
            {.values = "a path, with or without a query",
             .shown = s.kind == HealthKind::kHttp,
             .doc = "Only `http`. Choose a cheap page that checks this endpoint alone. If the page also "
                    "checks a dependency, one failing dependency makes all endpoints unhealthy."});
    v.field("service", s.service, parse_grpc_service,
            {.values = "up to 127 bytes",
             .shown = s.kind == HealthKind::kGrpc,
             .doc = "Only `grpc`: the service to ask about. The empty name stands for the whole server."});
    v.field("host", s.host, parse_authority,
            {.unset = "the endpoint's address; its name with `tls = \"public\"`",
             .values = "host or host:port",
             .shown = s.kind != HealthKind::kTcp,
             .doc = "Not for `tcp`: the `Host` of the check."});
    v.field("port", s.port, {1, 65535},
            {.unset = "the endpoint's",
             .doc = "The check goes to this port of the endpoint's host, with the cluster's `tls`. An `http` "
                    "check speaks HTTP/1.1 to another port, whatever the cluster's `protocol` is."});
    v.map("headers", s.headers, MapKind::kHeaders,
          {.unset = "none",
           .values = "a table of header = value",
           .shown = s.kind != HealthKind::kTcp,
           .doc = "Not for `tcp`: further header fields of the check. They may replace `User-Agent` and "
                  "`Accept`."});
    v.list("expect_status", s.expect_status, parse_expected_status, {1, 64},
           {.values = "statuses from 200 to 599, `\"2xx\"` to `\"5xx\"`",
            .numbers = true,
            .shown = s.kind == HealthKind::kHttp,
            .doc = "Only `http`: the statuses that pass. A redirect is never followed."});
    v.field("expect_body", s.expect_body, parse_any_text,
            {.unset = "any body",
             .values = "a text",
             .shown = s.kind == HealthKind::kHttp,
             .doc = "Only `http`: the body must contain this text, byte for byte."});
    v.field("interval", s.interval, {10ms, 1h},
            {.doc = "Each endpoint gets one check per interval from every sidecar. A shorter interval "
                    "notices a failure sooner, and costs the endpoints more."});
    v.field("timeout", s.timeout, {1ms, 1h},
            {.unset = "500 ms plus (`unhealthy_after` − 1) × `interval`, at most 5 s",
             .doc = "The time limit for the whole check. An endpoint that responds within it keeps its "
                    "traffic and its lead, however slow it is. Above `interval`, [checks "
                    "overlap](../explanations/resilience.md#slow-is-not-dead)."});
    v.field("unhealthy_after", s.unhealthy_after, {1, 100},
            {.doc = "Failures in a row that make an endpoint unhealthy. This takes about `unhealthy_after` × "
                    "`interval`. 1 reacts to a single lost packet."});
    v.field("healthy_after", s.healthy_after, {1, 100},
            {.doc = "Successes in a row that make an unhealthy endpoint healthy again. A higher number keeps "
                    "an unstable endpoint out of use. A process that has just started needs one success."});
    v.field("prober", s.prober, kProbers,
            {.doc = "Every sidecar checks for itself, or [one checks for its whole "
                    "service](../explanations/gossip.md#one-prober-for-all). That needs `[gossip]` and "
                    "`[node] service`."});
}

void describe(FieldVisitor& v, OutlierSettings& s) {
    v.field("consecutive_failures", s.consecutive_failures, {1, 1000},
            {.doc = "So many failed attempts in a row eject an endpoint: resets, timeouts, or statuses from "
                    "500. A lower number reacts sooner, but a few bad requests can then eject a good "
                    "endpoint. Right after an ejection ends, one failure is enough."});
    v.field("ejection", s.ejection, {1ms, 24h},
            {.doc = "The length of the first ejection. It doubles with each further one, up to 10 times. A "
                    "shorter ejection tries the endpoint sooner, with real requests."});
    v.field("max_ejected_percent", s.max_ejected_percent, {0, 100},
            {.doc = "At most this share of the endpoints at once, rounded down, but at least one of several. "
                    "The last usable endpoint is never ejected, and an ejection ends when no other endpoint "
                    "is usable. A higher share is stricter, but the remaining endpoints must then bear the "
                    "whole load, even if the requests themselves are at fault."});
}

void describe(FieldVisitor& v, LimitSettings& s) {
    v.field(
        "max_connections", s.max_connections, {0, 1'000'000},
        {.doc =
             "Connections to all endpoints together. This protects an upstream that needs a process or a "
             "thread for each one. Requests wait while all are in use. The limit cannot be below the number "
             "of workers. HTTP/2 connections of NTLM clients are [counted "
             "apart](../explanations/http2.md#to-upstreams)."});
    v.field("max_pending", s.max_pending, {0, 1'000'000},
            {.doc = "Requests that wait for a connection or for an endpoint. A longer queue survives longer "
                    "pauses, but some clients may have given up by then."});
    v.field("max_requests", s.max_requests, {0, 1'000'000},
            {.doc = "Attempts in flight, retries included. This is the last protection of an "
                    "upstream; set it above the normal peak."});
    v.field(
        "hold", s.hold, {0s, 5min},
        {.doc =
             "How long a request **waits for an endpoint** when none is usable, whatever its method. "
             "The wait is part of the route's `timeout`. With `\"0s\"` the request gets 503 at once, and a "
             "port that serves only the application [closes with the application's](../recipes/replicas.md). "
             "Make it longer than the start of your application takes, if your clients are that "
             "patient. `max_pending` limits how many requests wait. With `panic_percent` it has no "
             "effect, unless there is no endpoint at all."});
}

void describe(FieldVisitor& v, ChannelSettings& s) {
    v.field("mode", s.mode, kChannelModes,
            {.doc = "With `pooled` each request in flight has its own connection. With `pipelined` requests "
                    "share connections."});
    v.field("connections", s.connections, {1, 64},
            {.doc = "The number of shared connections. With more of them, requests wait less for each other, "
                    "but save less. With 1 the endpoint gets all pipelined requests in one order. They count "
                    "in `limits.max_connections`; outrider opens none when only one connection is left of "
                    "the worker's share."});
    v.field("depth", s.depth, {1, 1024}, {.doc = "The most requests in flight on one shared connection."});
    v.field("stall_timeout", s.stall_timeout, {1ms, 1h},
            {.doc = "When a response takes longer, because of the endpoint or a slow client, it keeps its "
                    "connection to itself. The requests behind it are sent once more, and new requests use "
                    "other connections."});
}

void describe(FieldVisitor& v, ClusterSettings& s) {
    v.field("name", s.name, parse_name,
            {.required = "name = \"app\"",
             .values = "a name",
             .doc = "Routes and metrics refer to the cluster by this name."});
    v.list("endpoints", s.endpoints, parse_endpoint, {1, kEndpointsMax},
           {.unset = "none",
            .values = "addresses and Unix sockets",
            .doc = "Outrider resolves a DNS name and uses each of its addresses as an endpoint. Above 4096 "
                   "endpoints in the cluster it ignores the rest, with a warning in the log. `localhost` is "
                   "one endpoint: 127.0.0.1 first, and `::1` after a refusal."});
    v.field(
        "discover", s.discover, parse_discover,
        {.unset = "none",
         .values = "`\"dns:NAME:PORT\"` `\"registry:SERVICE\"` `\"gossip:SERVICE\"` "
                   "`\"kubernetes:SERVICE[.NAMESPACE]:PORT\"`",
         .doc =
             "The ready pods of a [Kubernetes Service](../recipes/kubernetes.md#calling-another-service). Or "
             "the ready sidecars of a service, which needs `[control]` or `[gossip]`. Or endpoints "
             "from DNS, [looked up every 5 s](../explanations/resilience.md#names): every A "
             "and AAAA address."});
    v.field("protocol", s.protocol, kProtocols,
            {.doc = "The protocol of the endpoints. With `http2` the requests of a client [share a "
                    "connection](../explanations/http2.md#to-upstreams). gRPC calls always take HTTP/2."});
    v.field("reuse", s.reuse, kReuses,
            {.doc = "With `auto`, an HTTP/1.1 connection to loopback or a Unix socket [serves one client "
                    "connection](../explanations/http.md#connections-to-the-application), unless the cluster "
                    "pipelines. "
                    "An HTTP/2 connection carries [one client at a "
                    "time](../explanations/http2.md#to-upstreams). With "
                    "`always` all clients share connections: that is quicker for clients that connect for "
                    "each request, but the application must keep no state with a connection. In HTTP/2 one "
                    "client can then fail the requests of others."});
    v.field("balance", s.balance, kBalances,
            {.doc = "`least-request` asks two endpoints at random and takes the less busy one: the best "
                    "choice unless requests must stick. An instance that fails quickly looks idle, so add "
                    "`outlier`: without it, one such instance of three gets two thirds of the requests. "
                    "`round-robin` is even in number, not in work. "
                    "`maglev` sends the same key to the same endpoint."});
    v.field("hash_key", s.hash_key, parse_hash_key,
            {.unset = "none",
             .values = "`header:NAME` `query:NAME` `cookie:NAME` `path` `path:N` `source` `caller`",
             .doc = "The value that `maglev` hashes; that balancer requires it. `path:N` is one segment of "
                    "the path, as in [`ranges`](#ranges). `source` is the client's address."});
    v.field("connect_timeout", s.connect_timeout, {1ms, 24h},
            {.doc = "The time limit for opening a connection. After that the request goes to another "
                    "endpoint, or waits for one (`limits.hold`). The last endpoint is tried again, until no "
                    "connect has succeeded and no response has come for 5 s. "
                    "Linux resends a lost SYN after 1 s: with a "
                    "shorter timeout, one lost packet looks like a dead endpoint. A request [waits "
                    "longer](../explanations/http2.md#to-upstreams) for a busy HTTP/2 server."});
    v.optional_field(
        "read_timeout", s.read_timeout,
        {.unset = "unset: 5m, but none for gRPC calls",
         .doc = "The longest silence of the upstream while outrider waits for a response, or while the "
                "upstream reads nothing of the request. Then the client gets 504, or a cut response. "
                "`\"0s\"` is none. The default does not apply to [gRPC calls](../recipes/grpc.md#time)."},
        Range<Duration>{0s, 24h});
    v.field(
        "idle_timeout", s.idle_timeout, {1ms, 24h},
        {.doc = "How long an unused connection stays open. Each worker keeps 64 of them for each endpoint, "
                "and closes others after 5 s; a client connection keeps one of its own beyond that. Keep it "
                "below the upstream's own limit; otherwise requests find connections that are closing. A "
                "limit that the upstream announces in `Keep-Alive` is followed without this setting."});
    v.field(
        "panic_percent", s.panic_percent, {0, 100},
        {.doc =
             "When a smaller share of the endpoints is usable, outrider uses **all** of them. Then the "
             "checks are probably wrong, and the few usable endpoints could not bear the whole load. 0 turns "
             "this off: without a usable endpoint, requests wait (`limits.hold`), then get 503. 50 is usual "
             "for large clusters of equal endpoints; keep 0 if a wrong endpoint is worse than none."});
    v.field(
        "tls", s.tls, kTlsModes,
        {.values = "`off` `mutual` `public`",
         .doc = "Whether connections use [TLS](../recipes/tls.md). `mutual` trusts `ca` and shows our "
                "certificate; "
                "`public` trusts the system's roots. A `public` endpoint gets its own name as `Host` when "
                "the client's is `localhost` or an IP address."});
    v.field("server_name", s.server_name, tls::parse_server_name,
            {.unset = "each endpoint's host",
             .values = "a DNS name, IP address or SPIFFE id",
             .doc = "The name that a server's certificate must have. Required for Unix sockets, and for "
                    "every `discover` but `dns:`."});
    v.field(
        "ca", s.ca, parse_pem_path,
        {.unset = "the roots that `tls` implies",
         .doc = "The path of the roots that sign this cluster's servers. They replace the system's roots, "
                "or those of `[tls]`. Outrider reads the file again every 5 s."});
    v.optional_table("health", s.health,
                     {.doc = "Checks each endpoint regularly. An unhealthy endpoint gets no requests."});
    v.optional_table("outlier", s.outlier,
                     {.doc = "Ejects an endpoint for a while when requests to it fail."});
    v.table("limits", s.limits, {.doc = "Limits the load on the cluster."});
    v.table("channel", s.channel, {.doc = "Says how requests share connections to an endpoint."});
}

}  // namespace outrider::config
