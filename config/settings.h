// Holds the settings of one sidecar as plain structs, after defaults, environment substitution and
// validation. Parts refer to each other by name, never by pointer.
//
// A field's TOML key is its name, unless a comment says otherwise. The initializers are the defaults that
// users get. docs/configuration.md explains the trade-offs.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "base/time.h"
#include "base/tls/options.h"
#include "base/units.h"

namespace outrider::config {

using namespace std::chrono_literals;  // NOLINT: literals only

// Holds a numeric or named host with a port. IPv6 hosts are written "[::1]:8080" and stored without brackets.
// For a Unix socket the host is "unix:/path" and the port is 0.
struct HostPort {
    std::string host;
    std::uint16_t port = 0;
    friend bool operator==(const HostPort&, const HostPort&) = default;
};
std::string to_string(const HostPort& address);

struct NodeSettings {
    std::string name;     // default: the host name; appears in Via, Proxy-Status and /server_info
    std::string service;  // shown in /server_info
    std::string address = "127.0.0.1";
    std::string zone;
    std::string state{};  // a directory for this sidecar alone; required with [leadership]
    friend bool operator==(const NodeSettings&, const NodeSettings&) = default;
};

struct RuntimeSettings {
    unsigned workers = 0;                   // 0 = one per core; at most 256
    std::uint32_t max_connections = 20000;  // downstream, whole process; above it: 503 and close
    Duration spin{};  // poll this long before sleeping while a response is due, or behind one; 0 = never
    friend bool operator==(const RuntimeSettings&, const RuntimeSettings&) = default;
};

struct AdminSettings {
    HostPort listen{"127.0.0.1", 9901};
    std::optional<HostPort> status_listen;  // only /ready /live /metrics
    friend bool operator==(const AdminSettings&, const AdminSettings&) = default;
};

enum class AccessFormat : std::uint8_t { kText, kJson };

struct LogSettings {
    std::string level = "info";
    std::string access = "stdout";  // a path | "stdout" | "off"
    AccessFormat access_format = AccessFormat::kText;
    friend bool operator==(const LogSettings&, const LogSettings&) = default;
};

struct DrainSettings {
    Duration delay = 5s;
    Duration timeout = 25s;
    friend bool operator==(const DrainSettings&, const DrainSettings&) = default;
};

// Spans for a collector, by OTLP over HTTP.
struct TraceSettings {
    HostPort endpoint;     // required
    double sample = 0.01;  // share of the traces that begin at this sidecar; 0 to 1
    friend bool operator==(const TraceSettings&, const TraceSettings&) = default;
};

struct ListenerSettings {
    std::string name;
    HostPort listen;
    Duration header_timeout = 10s;
    Duration idle_timeout = 75s;
    Duration body_idle_timeout = 30s;
    Bytes min_body_rate{500};           // per second; 0 = off
    Bytes min_read_rate{500};           // per second; 0 = off
    Bytes max_header_bytes{32 * 1024};  // 1KiB to 1MiB
    std::uint32_t max_headers = 100;    // 1 to 1000
    Bytes max_target_bytes{8 * 1024};   // longer request targets: 414
    Bytes max_body_bytes{0};            // 0 = no limit; a longer request body: 413
    std::uint32_t max_pipelined =
        16;  // requests taken from one connection before the first response; 1 to 256
    bool trust_forwarded = false;
    bool normalize_path = true;  // base/url_path.h
    bool half_close = false;     // a client that ended its direction still gets its responses
    // The file has these keys, so their limits hold for gRPC calls, too.
    bool body_idle_timeout_given = false;
    bool min_body_rate_given = false;
    tls::Mode tls = tls::Mode::kOff;
    friend bool operator==(const ListenerSettings&, const ListenerSettings&) = default;
};

struct HeaderMatch {
    std::string name;
    std::string value;  // exact
    friend bool operator==(const HeaderMatch&, const HeaderMatch&) = default;
};

// Everything given must hold. Empty = matches anything.
struct MatchSettings {
    std::string host;         // exact, without port, lower case; "*.example.com" matches every sub-domain
    std::string path;         // exact path, without query
    std::string path_prefix;  // whole segments: "/pay" matches /pay, /pay/x and /pay?q, not /payments
    std::vector<std::string> methods;
    std::vector<HeaderMatch> headers;
    friend bool operator==(const MatchSettings&, const MatchSettings&) = default;
};

struct WeightedCluster {
    std::string name;
    std::uint32_t weight = 1;  // 0 to 1,000,000; at least one above 0
    friend bool operator==(const WeightedCluster&, const WeightedCluster&) = default;
};

// A direct response.
struct RespondSettings {
    int status = 200;  // 200 to 599
    std::string body;
    std::string content_type = "text/plain; charset=utf-8";
    friend bool operator==(const RespondSettings&, const RespondSettings&) = default;
};

// redirect = { status = 308, scheme = "https", host = "new.example", path = "/x" | prefix = "/v2", keep_query
// = true } What is not given is kept from the request. `prefix` replaces the matched path_prefix.
struct RedirectSettings {
    int status = 308;  // 301 302 303 307 308
    std::string scheme;
    std::string host;  // may carry a port
    std::string path;
    std::optional<std::string> prefix;
    bool keep_query = true;
    friend bool operator==(const RedirectSettings&, const RedirectSettings&) = default;
};

struct RewriteSettings {
    std::optional<std::string> prefix;  // replaces the matched path_prefix (or "/" when none)
    std::string host;                   // sent upstream as Host; empty keeps the client's
    friend bool operator==(const RewriteSettings&, const RewriteSettings&) = default;
};

// Applied remove first, then set (replaces every line of that name), then add.
struct HeaderRules {
    std::vector<std::pair<std::string, std::string>> set;
    std::vector<std::pair<std::string, std::string>> add;
    std::vector<std::string> remove;
    bool empty() const { return set.empty() && add.empty() && remove.empty(); }
    friend bool operator==(const HeaderRules&, const HeaderRules&) = default;
};

struct MirrorSettings {
    std::string cluster;
    double percent = 100;        // 0 to 100
    Bytes max_lag{1024 * 1024};  // of a request that the shadow has not taken yet
    friend bool operator==(const MirrorSettings&, const MirrorSettings&) = default;
};

// The failures that allow a retry (`on`): a set of outcomes of an attempt and of response statuses.
struct RetryOn {
    bool reset = true;     // "reset": closed or reset before the response's head
    bool timeout = true;   // "timeout": per_try_timeout or the cluster's read_timeout passed
    bool any_5xx = false;  // "5xx": every status from 500 to 599
    std::vector<int> statuses{502, 503, 504};  // "503": 400 to 599, sorted, each once
    friend bool operator==(const RetryOn&, const RetryOn&) = default;
};

// Only safe or idempotent methods (RFC 9110 section 9.2.2); others only when no byte of the request left.
struct RetrySettings {
    std::uint32_t attempts = 3;   // in all, the first included; 1 to 10
    Duration per_try_timeout{0};  // until the response's head; 0 = none; not above route.timeout
    RetryOn on;
    Duration backoff_base = 25ms;  // backoff.base: the first wait is uniform in [0, base]
    Duration backoff_max = 250ms;  // backoff.max: doubling ends here
    double budget_ratio = 0.2;     // budget.ratio: of the requests of the last second; 0 to 1
    std::uint32_t budget_min_per_second =
        3;                      // budget.min_per_second: always allowed, whole process; 0 to 1000
    Bytes max_body{64 * 1024};  // kept for a repetition; a longer body is not repeated; up to 1MiB
    friend bool operator==(const RetrySettings&, const RetrySettings&) = default;
};

// after = "p95" | "20ms". A second attempt runs in parallel with the first; the first good response wins.
struct HedgeSettings {
    Duration after{0};       // fixed; when percentile is 0
    double percentile = 0;   // 50 to 99.9 of the route's own recent latency
    Duration fallback = 1s;  // until enough latencies are known
    friend bool operator==(const HedgeSettings&, const HedgeSettings&) = default;
};

// Names a value of a request. Each setting accepts some of the kinds (syntax.h). filters/selector.h reads it.
struct Selector {
    enum class Kind : std::uint8_t {
        kHeader,       // "header:NAME"
        kQuery,        // "query:NAME"
        kCookie,       // "cookie:NAME"
        kPath,         // "path"
        kSegment,      // "path:N"
        kSource,       // "source": the client's address
        kCaller,       // "caller": from its certificate
        kCredentials,  // "credentials": see credentials.h
    };
    Kind kind = Kind::kSource;
    std::string name{};
    std::uint32_t segment = 0;  // 1 is the first
    friend bool operator==(const Selector&, const Selector&) = default;
};

struct RateLimitSettings {
    double rate = 0;                 // requests per second, whole process; required; 0.001 to 1,000,000
    std::uint32_t burst = 0;         // default: rate, rounded up; 1 to 1,000,000
    std::optional<Selector> key;     // unset: one shared bucket
    std::uint32_t max_keys = 10000;  // 1 to 1,000,000; beyond it unknown keys share one bucket
    friend bool operator==(const RateLimitSettings&, const RateLimitSettings&) = default;
};

// Adaptive limit on requests in flight (gradient of measured latency).
struct ConcurrencySettings {
    std::uint32_t max = 512;  // whole process, an equal share each worker; 1 to 1,000,000
    std::uint32_t min = 4;    // never below, whole process; 1 to max
    friend bool operator==(const ConcurrencySettings&, const ConcurrencySettings&) = default;
};

struct FaultSettings {
    double percent = 100;  // of the requests; 0 to 100
    Duration delay{0};     // before the request goes on; 0 = none; up to 5m
    int abort = 0;         // respond with this status instead; 0 = none; 400 to 599
    friend bool operator==(const FaultSettings&, const FaultSettings&) = default;
};

enum class KeySyntax : std::uint8_t { kStrict, kLenient };  // strict: RFC 9651 String only
enum class InFlight : std::uint8_t { kWait, kConflict };
enum class OnStoreError : std::uint8_t { kReject, kForward };
enum class OnUnknown : std::uint8_t { kReject, kReexecute };

// [route.idempotency]
struct IdempotencySettings {
    std::string header = "Idempotency-Key";
    KeySyntax syntax = KeySyntax::kLenient;
    bool require = false;                               // no key: 400
    std::vector<std::string> methods{"POST", "PATCH"};  // others pass by; "*" is not allowed
    std::vector<Selector> scope;                        // default: ["credentials"]; up to 8
    Duration window = 24h;                              // 1s to 30 days, from the first request on
    std::string store;                                  // required: a [store.NAME]
    InFlight in_flight = InFlight::kWait;
    Duration wait_timeout = 10s;     // 1ms to 5m
    Bytes max_request{1024 * 1024};  // 0B to 16MiB; above it 413
    Bytes max_response{256 * 1024};  // 0B to 16MiB; above it the answer is not kept
    OnStoreError on_store_error = OnStoreError::kReject;
    OnUnknown on_unknown = OnUnknown::kReject;
    // Responses with these statuses release the key (filters/idempotency/rules/not_executed.h).
    std::vector<std::string> not_executed{"307",
                                          "308",
                                          "401",
                                          "403",
                                          "404",
                                          "405",
                                          "421",
                                          "425",
                                          "429",
                                          "503+retry-after",
                                          "UNAUTHENTICATED",
                                          "PERMISSION_DENIED",
                                          "UNIMPLEMENTED"};
    std::string policy_url;  // the published promise, linked in every problem this filter makes; empty: docs
                             // of outrider
    friend bool operator==(const IdempotencySettings&, const IdempotencySettings&) = default;
};

// [route.collapse]: identical requests at the same time share one upstream call.
struct CollapseSettings {
    std::vector<std::string> vary;  // fields that make requests different; up to 16, none twice
    friend bool operator==(const CollapseSettings&, const CollapseSettings&) = default;
};

enum class BatchFormat : std::uint8_t { kJsonArray, kNdjson, kJsonRpc };

// [route.batch]: small POST requests leave together, in one call of the upstream's bulk interface.
struct BatchSettings {
    BatchFormat format = BatchFormat::kJsonArray;  // required
    std::string path;                              // required: of the call, as the upstream sees it
    std::uint32_t max_items = 100;                 // 1 to 10000
    Bytes max_bytes{1024 * 1024};                  // 1KiB to 16MiB: of a call, and so of a member
    Duration linger{};                             // 0s to 1s
    bool envelope = false;                         // not with json-rpc
    bool split_on_failure = true;
    friend bool operator==(const BatchSettings&, const BatchSettings&) = default;
};

// [route.ranges]: a request's key decides which of the route's clusters gets it.
struct RangesSettings {
    Selector key;                         // header:NAME, query:NAME or path:N
    std::vector<std::string> starts;      // in byte order; the first is ""
    std::vector<std::uint32_t> clusters;  // for each start an index among the route's clusters
    friend bool operator==(const RangesSettings&, const RangesSettings&) = default;
};

struct RouteSettings {
    std::string name;  // default: "route-N", N counted from 1 in file order
    std::string listener;
    MatchSettings match;
    // Exactly one of these: clusters (one entry for `cluster = "…"`), respond, redirect.
    std::vector<WeightedCluster> clusters;
    std::optional<RangesSettings> ranges;  // chooses among the clusters, each of which is listed once
    std::optional<RespondSettings> respond;
    std::optional<RedirectSettings> redirect;
    Duration timeout = 5min;  // whole exchange from the request's head to the response's last byte; 0 = none
    bool timeout_given = false;  // so it limits gRPC calls
    bool safe = false;           // its requests only read, whatever their method
    // The upstream executes an idempotency key once, so a request with a key may be sent again.
    bool upstream_deduplicates = false;
    RewriteSettings rewrite;
    HeaderRules request_headers;   // headers.request
    HeaderRules response_headers;  // headers.response
    std::optional<MirrorSettings> mirror;
    std::optional<RetrySettings> retry;
    std::optional<HedgeSettings> hedge;
    std::optional<RateLimitSettings> rate_limit;
    std::optional<ConcurrencySettings> concurrency;
    std::optional<FaultSettings> fault;
    std::optional<IdempotencySettings> idempotency;
    std::optional<CollapseSettings> collapse;
    std::optional<BatchSettings> batch;
    std::vector<std::string> callers{};  // base/tls/caller.h; empty: everybody
    std::string leader_guard;            // the group whose leader gets every request; empty: none
    friend bool operator==(const RouteSettings&, const RouteSettings&) = default;
};

enum class Balance : std::uint8_t { kRoundRobin, kLeastRequest, kRingHash, kMaglev };

enum class DiscoverKind : std::uint8_t { kDns, kDnsSrv, kRegistry, kGossip };
struct Discover {
    DiscoverKind kind = DiscoverKind::kDns;
    std::string name;        // host name, SRV owner name (_http._tcp.example) or service
    std::uint16_t port = 0;  // dns only
    friend bool operator==(const Discover&, const Discover&) = default;
};

enum class HealthKind : std::uint8_t { kHttp, kTcp, kGrpc };
enum class Prober : std::uint8_t { kAll, kEmergentLeader };

// Active checks, made by the main thread for the whole process.
struct HealthSettings {
    HealthKind kind = HealthKind::kHttp;
    std::string path = "/";    // http only
    std::string host;          // not tcp; default: the endpoint's address
    std::string service{};     // grpc only; empty: the whole server
    Duration interval = 2s;    // each wait is drawn from [0.8, 1.0] of it; 10ms to 1h
    Duration timeout = 500ms;  // from connecting to the last byte that is looked at; not above interval
    std::uint32_t unhealthy_after = 3;  // failures in a row; 1 to 100
    std::uint32_t healthy_after = 2;    // successes in a row; 1 to 100
    Prober prober = Prober::kAll;
    friend bool operator==(const HealthSettings&, const HealthSettings&) = default;
};

// Passive ejection, whole process.
struct OutlierSettings {
    std::uint32_t consecutive_failures = 5;  // 1 to 1000
    Duration ejection = 30s;  // the first; doubles with each ejection in a row up to 10 times this
    std::uint32_t max_ejected_percent = 50;  // 0 to 100, rounded down, but at least one of several endpoints
    friend bool operator==(const OutlierSettings&, const OutlierSettings&) = default;
};

// 0 = no limit.
struct LimitSettings {
    std::uint32_t max_connections = 0;  // upstream, whole process, an equal share each worker
    std::uint32_t max_pending = 1024;   // requests that wait for a connection or an endpoint, whole process
    std::uint32_t max_requests = 0;     // attempts in flight, whole process
    Duration hold = 5s;  // wait so long for a usable endpoint; 0 = answer 503 at once; up to 5m
    friend bool operator==(const LimitSettings&, const LimitSettings&) = default;
};

enum class ChannelMode : std::uint8_t { kPooled, kPipelined };

// How requests share connections to an endpoint, each worker for itself.
struct ChannelSettings {
    ChannelMode mode = ChannelMode::kPooled;
    std::uint32_t connections = 2;  // 1 to 64; pipelined sockets an endpoint and worker
    std::uint32_t depth = 64;       // 1 to 1024; requests in flight on one of them
    Duration stall_timeout = 1s;    // 1ms to 1h; a response that takes longer moves new requests away
    friend bool operator==(const ChannelSettings&, const ChannelSettings&) = default;
};

enum class Protocol : std::uint8_t { kHttp1, kHttp2 };

// Whether different client connections may use the same upstream connection.
enum class Reuse : std::uint8_t {
    kAuto,  // not to a local endpoint, unless the cluster pipelines
    kAlways,
};

inline constexpr std::size_t kEndpointsMax = 4096;  // of a cluster, listed or discovered

struct ClusterSettings {
    std::string name;
    std::vector<HostPort>
        endpoints;  // literal addresses, or names resolved by DNS (every address is an endpoint)
    std::optional<Discover>
        discover;  // "dns:name:port" | "dns-srv:name" | "registry:service" | "gossip:service"
    Balance balance = Balance::kLeastRequest;
    std::optional<Selector> hash_key;  // required for ring-hash and maglev
    Duration connect_timeout = 2s;     // above 1 s, after which Linux repeats a SYN that was dropped
    Duration read_timeout =
        60s;  // no byte from the upstream for so long while its answer is outstanding; 0 = none
    bool read_timeout_given = false;  // so it limits gRPC calls
    Duration idle_timeout = 55s;      // a pooled connection unused for so long is closed
    std::optional<HealthSettings> health;
    std::optional<OutlierSettings> outlier;
    LimitSettings limits;
    ChannelSettings channel;
    Protocol protocol = Protocol::kHttp1;  // gRPC calls always take HTTP/2
    Reuse reuse = Reuse::kAuto;
    // When less than this share of the endpoints is healthy and not ejected, health is disregarded and all
    // are used: the checks are then more likely wrong than the endpoints. 0 = never; 0 to 100.
    std::uint32_t panic_percent = 0;
    tls::Mode tls = tls::Mode::kOff;  // never kOptional
    std::string server_name{};        // empty: each endpoint's host
    friend bool operator==(const ClusterSettings&, const ClusterSettings&) = default;
};

enum class StoreKind : std::uint8_t { kMemory, kLog, kRedis };
enum class SyncMode : std::uint8_t { kGroup, kNone };

// redis://[user:password@]host[:6379][/db], or redis-sentinel://[user:password@]h1[:26379],h2/name[/db]
struct RedisUrl {
    bool sentinel = false;
    std::vector<HostPort> hosts;  // one, or the sentinels (1 to 16)
    std::string service;          // sentinel: the master's name
    std::string user;
    std::string password;  // never printed
    std::uint32_t db = 0;
    friend bool operator==(const RedisUrl&, const RedisUrl&) = default;
};

// [store.NAME]: where idempotency keys are kept.
struct StoreSettings {
    std::string name;
    StoreKind kind = StoreKind::kMemory;
    Bytes max_memory{256 << 20};        // memory and log: of keys and answers; 1MiB to 1TiB
    std::uint32_t max_waiting = 10000;  // duplicates parked at once, whole process; 0 to 1,000,000
    // log
    std::string path;  // a directory; required
    SyncMode sync = SyncMode::kGroup;
    Bytes segment_bytes{64 << 20};  // 1MiB to 1GiB
    // redis
    RedisUrl url;                       // required
    Duration operation_timeout = 50ms;  // 1ms to 10s
    Duration connect_timeout = 1s;      // 1ms to 1m
    std::string prefix = "outrider:";   // of every key; up to 64 printable characters
    friend bool operator==(const StoreSettings&, const StoreSettings&) = default;
};

// [control]: the quorum that keeps leases and settings for sidecars, outrider's or an etcd.
struct QuorumSettings {
    std::vector<HostPort> endpoints;   // 1 to 64
    std::string prefix = "outrider/";  // stands before every key
    tls::Mode tls = tls::Mode::kOff;   // never kOptional
    std::string server_name{};         // empty: each endpoint's host
    friend bool operator==(const QuorumSettings&, const QuorumSettings&) = default;
};

// [gossip]: sidecars that know each other without a quorum.
struct GossipSettings {
    HostPort listen{"0.0.0.0", 7946};  // UDP and TCP
    std::vector<HostPort> join;        // up to 64
    std::vector<std::string> keys;     // 1 to 4; the first one encrypts; never printed
    friend bool operator==(const GossipSettings&, const GossipSettings&) = default;
};

// How a group agrees on its leader.
enum class LeadershipBackend : std::uint8_t {
    kMembers,  // its three or five members vote
    kControl,  // the leader has a lease of [control]
};

// Chooses whose application serves GET and HEAD on guarded routes.
enum class Reads : std::uint8_t { kLeader, kFollowers };

// [leadership.NAME]: a group of sidecars of which one lets requests through.
struct LeadershipSettings {
    struct Member {
        std::string name;  // of its node
        HostPort address;  // where its sidecar listens, by UDP
        friend bool operator==(const Member&, const Member&) = default;
    };
    std::string name;
    std::string secret;  // the same in all members, 32 to 256 characters; never printed
    LeadershipBackend backend = LeadershipBackend::kMembers;
    std::vector<Member> members;   // three or five, by name; none with kControl
    std::uint32_t partitions = 0;  // with a leader each; 0: the group has one leader. Only with kControl
    std::optional<Selector> partition_by;  // header, query or path; required with partitions
    Duration lease = 5s;                   // 2s to 60s
    Duration hold = 2s;                    // 1s to 5m: a request waits this long for a leader
    Reads reads = Reads::kLeader;
    Duration max_staleness = 2s;  // 100ms to 5m: a follower that answers reads is at most this far behind
    friend bool operator==(const LeadershipSettings&, const LeadershipSettings&) = default;
};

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
    std::vector<StoreSettings> stores;  // by name
    std::optional<QuorumSettings> control;
    std::optional<GossipSettings> gossip;
    std::vector<LeadershipSettings> leadership;  // by name
    friend bool operator==(const Settings&, const Settings&) = default;
};

}  // namespace outrider::config
