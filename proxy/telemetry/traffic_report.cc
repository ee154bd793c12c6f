#include "proxy/telemetry/traffic_report.h"

#include <algorithm>
#include <functional>
#include <iterator>
#include <utility>

namespace outrider::proxy {

std::string_view waits_for_name(WaitsFor waits_for) {
    switch (waits_for) {
        case WaitsFor::kRequestBody:
            return "request body";
        case WaitsFor::kMemory:
            return "memory";
        case WaitsFor::kInjectedDelay:
            return "injected delay";
        case WaitsFor::kKey:
            return "idempotency key";
        case WaitsFor::kLookup:
            return "lookup";
        case WaitsFor::kBatch:
            return "batch";
        case WaitsFor::kLeader:
            return "leader";
        case WaitsFor::kPause:
            return "end of pause";
        case WaitsFor::kEndpoint:
            return "endpoint";
        case WaitsFor::kCapacity:
            return "capacity";
        case WaitsFor::kRetry:
            return "retry";
        case WaitsFor::kConnection:
            return "connection";
        case WaitsFor::kResponseHead:
            return "response head";
        case WaitsFor::kResponseBody:
            return "response body";
        case WaitsFor::kStream:
            return "end of stream";
        case WaitsFor::kStore:
            return "store";
        case WaitsFor::kClient:
            return "client";
    }
    return {};
}

void keep_oldest(std::vector<OpenRequest>& requests, std::size_t count) {
    const auto urgency = [](const OpenRequest& request) {
        return std::pair(request.waits_for != WaitsFor::kStream, request.age);
    };
    std::ranges::sort(requests, std::greater(), urgency);
    if (requests.size() > count) requests.resize(count);
    std::ranges::sort(requests, std::greater(), &OpenRequest::age);
}

TrafficReport merge_traffic(std::vector<WorkerTraffic> workers) {
    TrafficReport report;
    std::vector<PathReports> paths;
    for (WorkerTraffic& worker : workers) {
        paths.push_back(std::move(worker.paths));
        for (const auto& [source, count] : worker.evictions)
            report.evictions[source] += count;
        for (auto& [endpoint, wait] : worker.long_waits) {
            LongWait& sum = report.long_waits[endpoint];
            sum.newest = std::max(sum.newest, wait.newest);
            sum.routes.merge(wait.routes);
        }
        report.in_flight += worker.in_flight;
        std::ranges::move(worker.oldest, std::back_inserter(report.oldest));
    }
    report.paths = merge_paths(paths);
    keep_oldest(report.oldest, OpenRequest::kListedMax);
    return report;
}

}  // namespace outrider::proxy
