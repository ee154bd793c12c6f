// Declares one reader for each section of the file. Each reports every mistake of its table. validate.h has
// the checks across sections (references, duplicates, shadowed routes).
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "config/reader.h"
#include "config/settings.h"

namespace outrider::config {

inline constexpr Duration kTimeoutMin = std::chrono::milliseconds(1);
inline constexpr Duration kTimeoutMax = std::chrono::hours(24);
inline constexpr std::size_t kListenersMax = 256;
inline constexpr std::size_t kRoutesMax = 10'000;
inline constexpr std::size_t kClustersMax = 10'000;
inline constexpr std::size_t kRouteClustersMax = 64;  // weighted clusters per route
inline constexpr std::size_t kRangesMax = 256;        // per route
inline constexpr std::size_t kRangeStartMax = 256;    // bytes
inline constexpr std::size_t kHeaderRulesMax = 256;   // per set, add or remove
inline constexpr std::size_t kRetryOnMax = 256;       // elements of retry.on
inline constexpr std::size_t kStoresMax = 64;         // each owns threads or connections
inline constexpr std::size_t kScopeMax = 8;           // elements of idempotency.scope
inline constexpr std::size_t kVaryMax = 16;           // elements of collapse.vary

// These tables list the words of each closed set. to_toml() uses them too.
inline constexpr Choice<Balance> kBalances[] = {{"round-robin", Balance::kRoundRobin},
                                                {"least-request", Balance::kLeastRequest},
                                                {"ring-hash", Balance::kRingHash},
                                                {"maglev", Balance::kMaglev}};
inline constexpr Choice<HealthKind> kHealthKinds[] = {
    {"http", HealthKind::kHttp}, {"tcp", HealthKind::kTcp}, {"grpc", HealthKind::kGrpc}};
inline constexpr Choice<Protocol> kProtocols[] = {{"http1", Protocol::kHttp1}, {"http2", Protocol::kHttp2}};
inline constexpr Choice<Reuse> kReuses[] = {{"auto", Reuse::kAuto}, {"always", Reuse::kAlways}};
inline constexpr Choice<ChannelMode> kChannelModes[] = {{"pooled", ChannelMode::kPooled},
                                                        {"pipelined", ChannelMode::kPipelined}};
inline constexpr Choice<Prober> kProbers[] = {{"all", Prober::kAll},
                                              {"emergent-leader", Prober::kEmergentLeader}};
inline constexpr Choice<AccessFormat> kAccessFormats[] = {{"text", AccessFormat::kText},
                                                          {"json", AccessFormat::kJson}};
inline constexpr Choice<KeySyntax> kKeySyntaxes[] = {{"strict", KeySyntax::kStrict},
                                                     {"lenient", KeySyntax::kLenient}};
inline constexpr Choice<InFlight> kInFlights[] = {{"wait", InFlight::kWait},
                                                  {"conflict", InFlight::kConflict}};
inline constexpr Choice<OnStoreError> kOnStoreErrors[] = {{"reject", OnStoreError::kReject},
                                                          {"forward", OnStoreError::kForward}};
inline constexpr Choice<OnUnknown> kOnUnknowns[] = {{"reject", OnUnknown::kReject},
                                                    {"reexecute", OnUnknown::kReexecute}};
inline constexpr Choice<BatchFormat> kBatchFormats[] = {{"json-array", BatchFormat::kJsonArray},
                                                        {"ndjson", BatchFormat::kNdjson},
                                                        {"json-rpc", BatchFormat::kJsonRpc}};
inline constexpr Choice<StoreKind> kStoreKinds[] = {
    {"memory", StoreKind::kMemory}, {"log", StoreKind::kLog}, {"redis", StoreKind::kRedis}};
inline constexpr Choice<LeadershipBackend> kLeadershipBackends[] = {{"members", LeadershipBackend::kMembers},
                                                                    {"control", LeadershipBackend::kControl}};
inline constexpr Choice<Reads> kReads[] = {{"leader", Reads::kLeader}, {"followers", Reads::kFollowers}};
inline constexpr Choice<tls::Mode> kTlsModes[] = {{"off", tls::Mode::kOff},
                                                  {"optional", tls::Mode::kOptional},
                                                  {"mutual", tls::Mode::kMutual},
                                                  {"public", tls::Mode::kPublic}};
inline constexpr Choice<SyncMode> kSyncModes[] = {{"group", SyncMode::kGroup}, {"none", SyncMode::kNone}};

// Reads routes and clusters from `routing`, and all other sections from `root`. For a plain file both are the
// same reader.
Settings read_sections(TableReader& root, TableReader& routing, const std::string& host_name);
void read_node(TableReader& root, NodeSettings& out);
void read_runtime(TableReader& root, RuntimeSettings& out);
void read_admin(TableReader& root, AdminSettings& out);
void read_log(TableReader& root, LogSettings& out);
void read_drain(TableReader& root, DrainSettings& out);
void read_trace(TableReader& root, std::optional<TraceSettings>& out);
void read_gossip(TableReader& root, std::optional<GossipSettings>& out);
void read_tls(TableReader& root, std::optional<tls::Files>& out);
// Reads the keys tls and server_name of a table that describes a server.
void read_client_tls(TableReader& table, tls::Mode& mode, std::string& server_name);
void read_callers(TableReader& table, std::string_view key, std::vector<std::string>& out);
void read_listeners(TableReader& root, std::vector<ListenerSettings>& out);
void read_routes(TableReader& root, std::vector<RouteSettings>& out);
void read_clusters(TableReader& root, std::vector<ClusterSettings>& out);
// Reads [route.retry] [route.hedge] [route.rate_limit] [route.concurrency] [route.fault]. `timeout` is the
// route's timeout, or 0 when that is off or invalid.
void read_route_policies(TableReader& route, Duration timeout, RouteSettings& out);
// Reads [route.idempotency].
void read_idempotency(TableReader& route, std::optional<IdempotencySettings>& out);
// Reads [route.collapse] and [route.batch].
void read_sharing(TableReader& route, RouteSettings& out);
// Reports a table that has no effect in a route without a cluster. `does` is a phrase such as "repeats
// requests to a cluster".
void require_cluster(TableReader& route, TableReader& table, std::string_view does);
// Reads [store.NAME], sorted by name.
void read_stores(TableReader& root, std::vector<StoreSettings>& out);
// These read [control] and [leadership.NAME]. Groups are sorted by name.
void read_quorum(TableReader& root, std::optional<QuorumSettings>& out);
void read_leadership(TableReader& root, std::vector<LeadershipSettings>& out);
// Reads [cluster.health] [cluster.outlier] [cluster.limits] and panic_percent.
void read_cluster_policies(TableReader& cluster, ClusterSettings& out);

}  // namespace outrider::config
