// Holds what the admin API shows about paths and about requests in flight. Each worker fills a WorkerTraffic,
// and the main thread merges them into one TrafficReport.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/time.h"
#include "proxy/telemetry/eviction_counts.h"
#include "proxy/telemetry/path_table.h"

namespace outrider::proxy {

// Names what a request in flight waits for. docs/admin.md explains each value.
enum class WaitsFor : std::uint8_t {
    kRequestBody,
    kMemory,
    kInjectedDelay,
    kKey,
    kLookup,
    kBatch,
    kLeader,
    kPause,
    kEndpoint,
    kCapacity,
    kRetry,
    kConnection,
    kResponseHead,
    kResponseBody,
    kStream,
    kStore,
    kClient,
};

// Returns the words that /requests shows for the value, such as "response head".
std::string_view waits_for_name(WaitsFor waits_for);

// Describes one request in flight. Its strings are cut to kTextMax bytes, and a report lists at
// most kListedMax requests.
struct OpenRequest {
    static constexpr std::size_t kListedMax = 100;
    static constexpr std::size_t kTextMax = 200;

    Duration age{};
    std::string route{};
    std::string method{};

    // The path excludes the query, which may hold secrets.
    std::string path{};

    std::string request_id{};

    // This is the endpoint of the last attempt, and is empty before the first one.
    std::string endpoint{};

    WaitsFor waits_for{};

    // This is false for a request that continues after its client has left or timed out.
    bool has_client = true;
};

// Cuts `requests` down to the `count` oldest, and sorts them oldest first. Streams are dropped before other
// requests: they are old by nature, and would hide the requests that hang.
void keep_oldest(std::vector<OpenRequest>& requests, std::size_t count);

// Describes the requests that have waited kOverdueMin for one endpoint to accept them or to respond.
struct LongWait {
    Instant newest{};  // the shortest wait's start
    std::set<std::string> routes{};
};

// The key holds the cluster's name and the endpoint's id.
using LongWaits = std::map<std::pair<std::string, std::string>, LongWait>;

struct WorkerTraffic {
    PathReports paths{};
    std::size_t in_flight = 0;
    std::vector<OpenRequest> oldest{};
    EvictionCounts evictions{};
    LongWaits long_waits{};
};

struct TrafficReport {
    std::vector<PathReport> paths{};
    std::size_t in_flight = 0;
    std::vector<OpenRequest> oldest{};  // at most OpenRequest::kListedMax
    EvictionCounts evictions{};
    LongWaits long_waits{};
};

// Sums the workers' counts, and keeps the oldest requests of all workers.
TrafficReport merge_traffic(std::vector<WorkerTraffic> workers);

}  // namespace outrider::proxy
