// Shows the requests in flight and the per-path statistics. Clients choose the paths and request IDs in this
// data, so it is kept out of the metrics and off the status port.
#include "proxy/admin/admin.h"
#include "proxy/admin/sections.h"
#include "proxy/reports/admin_reply.h"
#include "proxy/server/server.h"
#include "proxy/telemetry/traffic_report.h"

namespace outrider::proxy {

namespace {
constexpr std::size_t kPathsOfEachKind = 5;
}  // namespace

Json requests_json(const TrafficReport& traffic, std::size_t listed_max) {
    std::vector<OpenRequest> oldest = traffic.oldest;
    keep_oldest(oldest, listed_max);
    Json requests = Json::array();
    for (const OpenRequest& request : oldest) {
        requests.push_back({{"age_ms", millis_of(request.age)},
                            {"method", request.method},
                            {"path", request.path},
                            {"waits_for", waits_for_name(request.waits_for)},
                            {"endpoint", request.endpoint},
                            {"route", request.route},
                            {"request_id", request.request_id},
                            {"has_client", request.has_client}});
    }
    return {{"count", traffic.in_flight}, {"requests", requests}};
}

Json paths_json(const TrafficReport& traffic) {
    constexpr std::chrono::microseconds kMicrosecond(1);
    Json paths = Json::array();
    for (const PathReport& path : notable_paths(traffic.paths, kPathsOfEachKind)) {
        paths.push_back({{"method", path.method},
                         {"path", path.path},
                         {"route", path.route},
                         {"requests", path.minute.requests},
                         {"failures", path.minute.failures},
                         {"abandoned", path.minute.abandoned},
                         {"overdue", path.minute.overdue},
                         {"mean_wait_us", path.minute.mean_wait() / kMicrosecond},
                         {"longest_wait_us", path.minute.longest_wait / kMicrosecond}});
    }
    return paths;
}

void Admin::requests(const AdminRequest&, const Done& done) {
    server_.workers().collect_traffic([done](const TrafficReport& traffic) {
        done(json_reply(requests_json(traffic, OpenRequest::kListedMax)));
    });
}

}  // namespace outrider::proxy
