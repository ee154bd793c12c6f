// Holds what the admin pages show of single requests and paths. Each worker reports its own share. Pure.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/time.h"
#include "proxy/telemetry/path_table.h"

namespace outrider::proxy {

// Names what a request in flight waits for. docs/reference/admin.md explains each value.
enum class WaitsFor : std::uint8_t {
    kRequestBody,
    kInjectedDelay,
    kKey,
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
std::string_view waits_for_name(WaitsFor waits_for);

struct OpenRequest {
    static constexpr std::size_t kListedMax = 100;
    static constexpr std::size_t kTextMax = 200;  // bytes of each text

    Duration age{};
    std::string route{};
    std::string method{};
    // The path excludes the query, which may hold secrets.
    std::string path{};
    std::string request_id{};
    std::string endpoint{};  // last attempt's; may be empty
    WaitsFor waits_for{};
    // False for a request that goes on after its client has left or timed out.
    bool has_client = true;
};

// Keeps at most `count` requests, the oldest first. Streams are old by nature, and would hide the requests
// that hang. So streams get only the room that the other requests leave.
void keep_oldest(std::vector<OpenRequest>& requests, std::size_t count);

struct WorkerTraffic {
    PathReports paths{};
    std::size_t in_flight = 0;
    std::vector<OpenRequest> oldest{};
};

struct TrafficReport {
    std::vector<PathReport> paths{};
    std::size_t in_flight = 0;
    std::vector<OpenRequest> oldest{};  // at most OpenRequest::kListedMax
};

TrafficReport merge_traffic(std::vector<WorkerTraffic> workers);

}  // namespace outrider::proxy
