// Reads a worker's requests for its table of paths, and for GET /requests. Runs on that worker's thread.
#pragma once

#include "proxy/telemetry/traffic_report.h"

namespace outrider::proxy {

class Request;
class WorkerContext;

// Counts a routed request at the end of its exchange, while its client's stream is still attached. A keyed
// request may go on for minutes afterwards, but the page must show at once that its client gave up.
void count_path(WorkerContext& worker, const Request& request);

// Visits each request in flight once, and copies only the oldest ones.
WorkerTraffic report_traffic(WorkerContext& worker);

}  // namespace outrider::proxy
