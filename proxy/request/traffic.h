// Collects a worker's statistics by path, and its open requests for GET /requests
// (proxy/telemetry/traffic_report.h). Both functions must run on that worker's thread.
#pragma once

#include "proxy/telemetry/traffic_report.h"

namespace outrider::proxy {

class Request;
class WorkerContext;

// Adds a routed request to the worker's table of paths. Call this at the end of the exchange, while the
// client's stream is still attached. A request with a key may go on for minutes, but the admin page must show
// at once that its client gave up.
void count_path(WorkerContext& worker, const Request& request);

// Returns a copy of the table of paths, and of the oldest open requests. Streams and other requests each have
// at most OpenRequest::kListedMax entries. The cost is linear in the number of open requests.
WorkerTraffic report_traffic(WorkerContext& worker);

}  // namespace outrider::proxy
