#include "config/settings/listener.h"

namespace outrider::config {

void describe(FieldVisitor& v, ListenerSettings& s) {
    // No client could meet a timeout below 10 ms, so such a value must be a typo in the unit.
    constexpr Range<Duration> kClientTimeout{10ms, 24h};
    v.field("name", s.name, parse_name,
            {.required = "name = \"inbound\"",
             .values = "a name",
             .doc = "The name by which routes and metrics refer to this listener."});
    v.field("listen", s.listen, parse_listen_or_unix,
            {.required = "listen = \"0.0.0.0:8080\"",
             .values = "a listen address or Unix socket",
             .doc = "The address to listen on. For a Unix socket, the process's umask sets the file's "
                    "permissions, and Outrider replaces a stale file left by a killed process. Unix socket "
                    "clients have no address, so logs and `X-Forwarded-For` show `unix:`."});
    v.field("header_timeout", s.header_timeout, kClientTimeout,
            {.doc = "How long a client may take to send the request headers, counted from the first byte. "
                    "Slower clients get 408, which protects against slow-header (Slowloris) attacks. Before "
                    "its first request, a new connection may stay silent for 60 s, or for `idle_timeout` if "
                    "that is shorter. A `header_timeout` below the default also limits that wait."});
    v.field("idle_timeout", s.idle_timeout, kClientTimeout,
            {.doc = "How long an idle keep-alive connection stays open. A longer timeout saves handshakes, "
                    "and a shorter one saves memory. Keep it [above the idle timeout of any load "
                    "balancer](../meshes.md#keep-alive-timeouts-and-502-errors) in front of Outrider."});
    v.optional_field("body_idle_timeout", s.body_idle_timeout,
                     {.unset = "unset: 5m, but none for gRPC calls",
                      .doc = "How long a client may stall in the middle of a body. A client that sends none "
                             "of the request body for this long gets 408, and a client that reads none of a "
                             "pending response is disconnected. The timeout drops to 10 s while the memory "
                             "budget or the cluster's `limits` are keeping other requests out."},
                     kClientTimeout);
    v.optional_field(
        "min_body_rate", s.min_body_rate,
        {.unset = "unset: 500B, but none for gRPC calls",
         .doc = "The minimum upload rate in bytes per second, after a grace period of 5 s. Outrider "
                "disconnects slower clients, but only while more than half of `runtime.max_connections` is "
                "in use, not counting idle connections. This tolerates slow mobile clients, yet keeps a "
                "slow-upload attack from taking every connection. `\"0\"` disables the check."},
        Range<Bytes>{Bytes{0}, Bytes{kGiB}});
    v.field("min_read_rate", s.min_read_rate, {Bytes{0}, Bytes{kGiB}},
            {.doc = "Like `min_body_rate`, but for clients that read a response too slowly while data is "
                    "waiting for them."});
    v.field("max_header_bytes", s.max_header_bytes, {Bytes{kKiB}, Bytes{kMiB}},
            {.doc = "The maximum size of the request line and headers together. Larger requests get 431. "
                    "Each client can make Outrider use this much memory."});
    v.field("max_headers", s.max_headers, {1, 1000},
            {.doc = "The maximum number of header lines. Requests with more get 431."});
    v.field("max_target_bytes", s.max_target_bytes, {Bytes{64}, Bytes{kMiB}},
            {.doc = "The maximum length of the request target (path and query). Longer requests get 414. A "
                    "value above `max_header_bytes` has no effect."});
    v.field(
        "max_body_bytes", s.max_body_bytes, {Bytes{0}, Bytes{1ull << 62}},
        {.values = "0 to 2^62 bytes",
         .doc = "The maximum size of a request body. Larger requests get 413, and 0 means no limit. Outrider "
                "itself does not need a limit, because it streams bodies instead of buffering them whole."});
    v.field(
        "max_pipelined", s.max_pipelined, {1, 256},
        {.doc = "The maximum number of pipelined requests that Outrider reads from one connection before it "
                "has responded to the first. Further requests wait in the socket. A connection starts with "
                "an allowance of one, which grows by one for each response that the client reads promptly."});
    v.field("http2", s.http2,
            {.doc = "Whether clients may use HTTP/2, which gRPC requires. With `false`, clients must use "
                    "HTTP/1.1: ALPN does not offer `h2`, and an HTTP/2 connection preface gets 505."});
    v.field(
        "max_streams", s.max_streams, {1, 100'000},
        {.doc = "The maximum number of concurrent requests on one HTTP/2 connection. At the limit, a client "
                "waits or opens another connection. The [memory "
                "budget](../limits.md#memory-budget) "
                "limits the total number of streams across all connections."});
    v.list("trust_forwarded", s.trusted_networks, parse_network, {0, 256},
           {.values = "networks (`\"10.0.0.0/8\"`), addresses or `\"unix:\"`",
            .or_boolean = &s.trust_forwarded,
            .doc = "The trusted proxies, whose [forwarding headers](../http.md#forwarding-headers) Outrider "
                   "uses itself and also passes on. List your load balancers to trust only their "
                   "`X-Forwarded-For`, `X-Forwarded-Proto` and trace sampling decision. `true` trusts all "
                   "forwarding headers, and `Outrider-*` headers, from every client."});
    v.list("pass_forwarded", s.passed_networks, parse_network, {0, 256},
           {.values = "networks, addresses or `\"unix:\"`",
            .or_boolean = &s.pass_forwarded,
            .doc = "The peers whose [forwarding headers](../http.md#forwarding-headers) all reach your "
                   "service as they were received. Outrider passes these headers on, but does not trust them "
                   "itself. Your list replaces the default."});
    v.optional_field(
        "normalize_path", s.normalize_path,
        {.unset = "unset: only ambiguous paths",
         .doc =
             "Whether to [normalize](../http.md#path-normalization) every request path, or none. With "
             "`false`, a client can bypass a route that protects a path by spelling the path differently."});
    v.field(
        "half_close", s.half_close,
        {.doc =
             "Whether to keep serving a client that closes only its sending side (`shutdown(SHUT_WR)`, `nc "
             "-N`). Otherwise, it counts as a [client that has given up](../http.md#client-disconnects)."});
    v.field("tls", s.tls, kTlsModes,
            {.doc = "The [TLS mode](../tls.md#tls-modes) in which clients connect."});
}

}  // namespace outrider::config
