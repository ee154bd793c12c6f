#include "proxy/request/traffic.h"

#include <algorithm>

#include "proxy/request/worker_context.h"

namespace outrider::proxy {
namespace {

// A gRPC call whose deadline is longer than this may be a long-lived stream, such as a watch.
constexpr Duration kUnaryDeadlineMax = std::chrono::minutes(1);

// Returns true if the request asks for a stream. A long wait for the response headers is then normal, because
// a server may send them only with the stream's first message.
bool asks_for_stream(const Request& request, const http::ServerStream& client) {
    if (request.context.grpc) return !client.request_complete();
    return request.head().upgrade ||
           request.head().value_of(http::FieldId::kAccept).find("text/event-stream") !=
               std::string_view::npos;
}

// Returns true if the request is waiting for its client to send more of the body. Returns false if the client
// cannot send, because it is waiting for 100 Continue or because Outrider has stopped reading.
bool awaits_upload(const Request& request, const http::ServerStream& client) {
    if (request.head().expects_continue && !request.got_continue && client.request_bytes() == 0) return false;
    return !client.request_complete() && !request.body.read_disabled();
}

PathRequest path_request(const Request& request, const http::ServerStream& client, Instant now) {
    const http::RequestHead& head = request.head();
    PathRequest out{.seed = request.route->seed + static_cast<std::uint64_t>(head.method),
                    .route = request.route->settings->name,
                    .method = head.method_text(),
                    .path = head.path(),
                    .grpc = request.context.grpc};
    const Duration wait = request.head_wait.value_or(now - request.last_received);
    const bool got_own_error = request.ending.error && !request.ending.cut;
    if (request.head_wait && !got_own_error) [[likely]] {
        out.wait = wait;
        // Both times overestimate the service's response time: `upstream_time` includes the upload, and
        // `wait` includes Outrider's own queues. Use the smaller one.
        if (!http::is_server_error(client.response_status()))
            out.response_time = std::min(wait, request.upstream_time.value_or(Duration(0)));
    } else if (!asks_for_stream(request, client) && !awaits_upload(request, client)) {
        out.wait = wait;
        out.head_missing = true;
        out.gave_up = request.ending.client == Ending::Client::kGaveUp;
        out.may_be_stream =
            request.context.grpc && request.context.time_left.value_or(Duration::max()) > kUnaryDeadlineMax;
    }

    if (request.context.key_outcome == filters::KeyOutcome::kFirst) {
        constexpr std::uint64_t kKeyAndHeadBytes = 512;
        const bool fits = client.response_bytes() <= request.route->settings->idempotency->max_response.value;
        out.stored_bytes = kKeyAndHeadBytes + (fits ? client.response_bytes() : 0);
    }
    return out;
}

// Returns what the request is waiting for. The layers and the call record this in Request::waits_for, but
// they cannot see when the request is waiting for its client. This function checks the client's stream for
// that case.
WaitsFor what_request_waits_for(const Request& request) {
    const http::ServerStream* const client = request.body.client();
    if (client == nullptr || request.waits_for == WaitsFor::kStream) return request.waits_for;
    if (client->response_finished() || (client->response_started() && client->blocked()))
        return WaitsFor::kClient;
    if (request.waits_for != WaitsFor::kResponseHead) return request.waits_for;
    if (request.context.grpc && !client->request_complete()) return WaitsFor::kStream;
    return awaits_upload(request, *client) ? WaitsFor::kRequestBody : WaitsFor::kResponseHead;
}

OpenRequest open_request(const Request& request, Instant now) {
    const auto cut = [](std::string_view text) { return std::string(text.substr(0, OpenRequest::kTextMax)); };
    return {.age = now - request.began,
            .route = request.route->settings->name,
            .method = cut(request.head().method_text()),
            .path = cut(request.head().path()),
            .request_id = cut(request.context.request_id),
            .endpoint = request.endpoint ? request.endpoint->address.id : std::string(),
            .waits_for = what_request_waits_for(request),
            .has_client = request.body.client() != nullptr};
}

void add_long_wait(const Request& request, Instant now, LongWaits& waits) {
    const WaitsFor waits_for = what_request_waits_for(request);
    if (waits_for != WaitsFor::kConnection && waits_for != WaitsFor::kResponseHead) return;
    if (!request.endpoint || now - request.last_received < kOverdueMin) return;
    LongWait& wait = waits[{request.cluster().name, request.endpoint->address.id}];
    wait.newest = std::max(wait.newest, request.last_received);
    wait.routes.insert(request.route->settings->name);
}

}  // namespace

[[gnu::flatten]] void count_path(WorkerContext& worker, const Request& request) {
    const Instant now = worker.loop().now();
    worker.paths().record(path_request(request, *request.body.client(), now), outcome_of(request.ending),
                          now);
}

WorkerTraffic report_traffic(WorkerContext& worker) {
    const Instant now = worker.loop().now();
    WorkerTraffic traffic{.paths = worker.paths().report(now)};
    std::size_t streams = 0;
    std::size_t others = 0;
    for (const Request& request : worker.open_requests()) {
        if (const http::ServerStream* const client = request.body.client())
            worker.paths().add_in_flight(path_request(request, *client, now), traffic.paths);
        add_long_wait(request, now, traffic.long_waits);
        std::size_t& seen = what_request_waits_for(request) == WaitsFor::kStream ? streams : others;
        ++seen;
        if (seen <= OpenRequest::kListedMax) traffic.oldest.push_back(open_request(request, now));
    }

    traffic.in_flight = streams + others;
    return traffic;
}

}  // namespace outrider::proxy
