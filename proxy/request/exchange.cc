#include "proxy/request/exchange.h"

#include "base/debug_log.h"
#include "base/http/field_names.h"
#include "base/http/linger.h"
#include "base/http/media_type.h"
#include "base/http/service_field.h"
#include "base/log.h"
#include "base/log_throttle.h"
#include "base/path_pattern.h"
#include "base/tls/options.h"
#include "filters/limits/deadline.h"
#include "proxy/request/members.h"
#include "proxy/request/traffic.h"
#include "proxy/request/worker_context.h"
#include "proxy/snapshot/routing.h"

namespace outrider::proxy {
namespace {

// Extra bytes to reserve in the buffer for the response headers.
constexpr std::size_t kResponseHeadMargin = 64;

}  // namespace

void Exchange::begin(http::ServerStream& client, Ref<Downstream> downstream,
                     const Ref<WorkerSnapshot>& configuration, const ListenerEntry& listener) {
    client_ = &client;
    delivery_ = {};
    overrides_.reset();
    request_ = worker_.new_request();
    request_->downstream = std::move(downstream);
    request_->configuration = configuration;
    request_->listener = &listener;
    request_->context.request = &client.request();  // until prepare_context()
    worker_.request_began();
}

// ---- the request ------------------------------------------------------------------------------------------

void Exchange::prepare_context() {
    filters::Context& context = request_->context;
    context.edits.begin(client_->request());
    context.request = &context.edits.head();
    context.listener = request_->listener->settings;
    context.node = &request_->configuration->shared->settings.node;
    if (const auto& trace = request_->configuration->shared->settings.trace) context.tracing = &*trace;

    context.from_member = is_from_member(*request_->listener, request_->head());
    if (context.from_member) context.member_scheme = request_->head().value_of(http::kPassedField);
    context.grpc = grpc::is_call(request_->head());
    context.pin_id = request_->downstream->pin_id();

    // The address is copied, because the request may outlive the connection.
    context.peer_ip =
        request_->arena.copy(context.from_member ? forwarded_client(request_->head()) : client_->peer_ip());
    context.from_balancer = config::any_contains(context.listener->trusted_networks, context.peer_ip);
    if (context.listener->tls != tls::Mode::kOff) identify_caller();

    context.received = worker_.loop().wall();
    context.random = &worker_.random();
    context.arena = &request_->arena;
    context.target = request_->head().path_and_query();
    context.authority = request_->head().authority();
    worker_.chain().identify(context);
}

const tls::Session* Exchange::client_session() const {
    const tls::Session* const session = client_->transport().tls_session();
    return session != nullptr && !session->peer_has_key() ? session : nullptr;
}

void Exchange::identify_caller() {
    const tls::Session* const session = client_session();
    context().secured = session != nullptr;
    if (session == nullptr || context().listener->tls == tls::Mode::kPublic) return;
    // A member of the leadership group that forwards a request passes its client's identity in a header.
    // Trust that header only if the member presented its certificate. The group's password is not enough,
    // because it may have crossed the network in plain text.
    const bool forwarded = context().from_member && session->peer_has_own_identity();
    context().caller = request_->arena.copy(forwarded ? request_->head().value_of(http::kCallerField)
                                                      : std::string_view(session->caller()));
}

void Exchange::on_request() {
    request_->began = worker_.loop().now();
    request_->last_received = request_->began;
    request_->body.open(*client_);
    if (!client_->request_complete()) begin_upload_window();

    // A calling sidecar names the service that it expects to reach (base/http/service_field.h). Remove those
    // headers before prepare_context() copies the request headers, so that no route, idempotency key or layer
    // sees them.
    const http::NamedService named =
        http::take_named_service(client_->request(), request_->configuration->shared->settings.node.service);
    prepare_context();
    request_->is_poll = named.is_probe;
    request_->from_sidecar = named.match == http::NamedService::Match::kOwn;

    // This check must come first. The calling sidecar would pass any other error on to its client, instead of
    // retrying the request at the right service.
    if (named.match == http::NamedService::Match::kOther) {
        refuse_other_service();
        return;
    }

    if (const std::optional<Failed> refusal = check_transport()) {
        fail(*refusal);
        return;
    }

    if (named.is_probe) {
        send_local_response(204, {});
        return;
    }

    if (named.wants_go_ahead) request_->body.send_go_ahead();
    if (context().from_member) {
        if (named.has_go_ahead_field) request_->body.owe_go_ahead(request_->head());
        if (const std::optional<int> status = serve_member_poll(*request_)) {
            send_local_response(*status, {});
            return;
        }
    }

    if (const std::optional<Failed> refusal = check_head()) {
        fail(*refusal);
        return;
    }

    if (const std::optional<Failed> refusal = check_path()) {
        fail(*refusal);
        return;
    }

    route_request();
}

void Exchange::refuse_other_service() {
    static LogThrottle throttle;
    if (!request_->is_poll && throttle.allows(worker_.loop().now())) {
        log_warning(
            "listener {}: rejected a request from {} for a service other than node.service \"{}\". That is "
            "normal after an address was reused. If it persists, correct node.address of the called service",
            context().listener->name, context().peer_ip, context().node->service);
    }
    context().response_fields.add(http::kServiceField, http::kServiceRefused);
    fail({Failure::kOtherService});
}

// Each request is checked, because a reload may have changed the listener's `tls` since the connection began.
std::optional<Failed> Exchange::check_transport() {
    const tls::Mode mode = context().listener->tls;
    if (mode == tls::Mode::kOff) return {};
    const tls::Session* const session = client_session();
    if (session == nullptr) request_->listener->plaintext_requests[worker_.index()]->add();
    const bool meets_mode = session != nullptr && (mode == tls::Mode::kPublic || session->peer_verified());
    if (mode == tls::Mode::kOptional || meets_mode) return {};

    client_->close_after();
    return Failed{Failure::kTlsRequired, session == nullptr
                                             ? tls::kPlainTextRefusal
                                             : "this port requires a client certificate; connect again"};
}

std::optional<Failed> Exchange::check_head() {
    const http::RequestHead& head = request_->head();
    if (head.method == http::Method::kConnect) {
        if (!head.http2) client_->close_after();  // the rest is tunnel data
        return Failed{Failure::kConnectMethod};
    }
    if (!context().from_member && head.find(http::kMemberField) != nullptr)
        return refuse_wrong_member(*request_, worker_.loop().now());
    if (context().grpc && grpc::has_bad_binary_field(head))
        return Failed{Failure::kBadRequest, "Metadata whose name ends in -bin must be base64."};
    return {};
}

// Normalizes the path, so that routes, idempotency keys and the service all see the same one.
std::optional<Failed> Exchange::check_path() {
    const Result<void> settled = settle_path(*request_->listener, request_->head(), request_->arena);
    if (!settled) {
        if (!request_->head().http2) client_->close_after();  // like any invalid request
        return Failed{Failure::kAmbiguousPath, settled.error().message};
    }
    context().target = request_->head().path_and_query();
    return {};
}

void Exchange::route_request() {
    if (request_->configuration->shared->suspended) {
        fail({Failure::kNoVersion});
        return;
    }

    const RouteChoice choice = find_route(*request_->listener, request_->head());
    const RouteEntry* const route = choice.route;
    if (route == nullptr) {
        if (choice.loses_guard) {
            fail({Failure::kOtherSpelling});
            return;
        }
        if (debug_log_enabled())
            log_debug("request {}: no route of listener {} matches", context().request_id,
                      context().listener->name);
        fail({Failure::kNoRoute});
        return;
    }

    if (debug_log_enabled())
        log_debug("request {}: route {} matches", context().request_id, route->settings->name);
    request_->set_route(*route);
    worker_.open_requests().push_back(*request_);
    http::RequestHead& head = request_->head();

    // Ignore an upgrade that has a body, because a server that declines the upgrade may read the body as the
    // next request.
    if (head.framing != http::Framing::kNone && !route->settings->upgrade_with_body) head.upgrade = false;
    if (!allows_caller(*route, context().caller)) {
        fail({Failure::kCallerNotAllowed});
        return;
    }

    if (worker_.budget().above(Budget::Level::kFull)) [[unlikely]] {
        worker_.budget().record_shortage(worker_.loop().now());
        fail({Failure::kTooManyConnections,
              "Requests waiting for the service have used up the memory budget."});
        return;
    }

    if (choice.skips_rate_limit) context().rate_limiter = nullptr;
    if (!choice.other_spelling.empty()) {
        const config::MatchSettings& match = route->settings->match;
        context().route_spelling =
            request_->arena.copy(spelling_of_route(match.path, match.path_prefix, choice.other_spelling));
    }

    if (request_->listener->guards_methods && head.method == http::Method::kPost) {
        if (const std::optional<Failed> refusal = begin_overrides()) {
            fail(*refusal);
            return;
        }
    }

    if (!route->observed.empty()) request_->begin_observation();
    response_ = request_->configuration->routes[route->index].stack->handle(request_, *this);
    response_->start();
}

// This may be called twice. The LeaderLayer may switch a request between the local service and forwarding to
// the leader. The request then passes through the filters again, and gets a new time limit.
void Exchange::on_filters_passed() {
    delivery_.filters_passed = true;
    arm_timeout();
    if (context().skips_default_timeouts() && !detached()) {
        const config::ListenerSettings& listener = *context().listener;
        client_->disable_body_timeouts({.request_idle = !listener.body_idle_timeout,
                                        .request_rate = !listener.min_body_rate,
                                        .response_idle = !listener.body_idle_timeout});
    }
}

void Exchange::on_request_end(std::span<const http::Field> trailers) {
    leave_list();
    if (overrides_ && overrides_->refusal) return;
    if (delivery_.discards_upload) {
        client_->finish();
        return;
    }
    request_->last_received = worker_.loop().now();
    request_->body.end(trailers, request_->arena, context().route);
}

// ---- the response -----------------------------------------------------------------------------------------

void Exchange::on_informational(http::ResponseHead& head) {
    http::drop_service_field(head);
    if (head.status == 100) request_->got_continue = true;
    if (!detached()) client_->send_informational(head);
}

void Exchange::finish_response_fields() {
    worker_.chain().on_response(context());
    // This comes after the filters, so that no header rule can remove it.
    if (request_->from_sidecar || context().from_member)
        context().response_fields.add(http::kServiceField, http::kServiceConfirmed);
}

void Exchange::on_head(http::ResponseHead& head) {
    if (detached()) {
        discard_response();
        return;
    }

    http::drop_service_field(head);
    request_->head_wait = worker_.loop().now() - request_->last_received;
    if (context().grpc) begin_grpc_response(head);
    if (http::is_server_error(head.status)) drain_if_application_is_down();
    // Only the leader looks up the idempotency key, so a follower recognizes a replay by its header.
    if (request_->branch == Request::Branch::kForward && http::is_server_error(head.status))
        request_->ending.replayed = head.find("Idempotent-Replayed") != nullptr;
    const bool tunnel = head.status == 101;
    if (tunnel) worker_.loop().cancel(request_deadline_);
    if (tunnel || http::is_event_stream(head))
        request_->stream_latency = worker_.loop().now() - client_->began();
    if (!client_->request_complete() && accepts_upload(head) && !context().grpc)
        delivery_.keeps_receiving = client_->keep_receiving();

    context().response = &head;
    context().status = head.status;
    finish_response_fields();

    const filters::Additions& added = context().response_fields;
    const auto write_fields = [&](http::HeadWriter& out) {
        out.fields(head);
        for (const http::Field& field : added.all())
            out.field(field.name, field.value);
        if (!tunnel) return;
        for (const http::FieldRef& field : head.all()) {
            if (field.id == http::FieldId::kUpgrade) out.field("Upgrade", head.value(field));
        }
    };
    const std::size_t fields_bytes_max = http::HeadWriter::bound(head) + added.bytes() + kResponseHeadMargin;
    client_->start_response(head.status, head.reason(), head.framing, head.content_length, fields_bytes_max,
                            write_fields);
    context().response = nullptr;  // the source owns the headers

    // This must come last: it delivers the bytes that the client has already sent.
    if (tunnel) client_->start_tunnel();
}

void Exchange::on_body(std::span<const std::string_view> slices, SliceLifetime valid) {
    if (detached()) return;
    client_->write_body(slices, valid == SliceLifetime::kEventEnd);
    // on_response_blocked() is called only for the response that the connection is currently writing. A
    // response that is queued behind earlier ones must check for backpressure here.
    if (client_->blocked()) response_->read_disable();
}

bool Exchange::on_early_end(std::span<const http::Field> trailers) {
    const bool is_tunnel = context().status == 101;
    if (detached() || !(delivery_.keeps_receiving || is_tunnel || client_->request_complete())) return false;
    delivery_.ended_early = true;
    client_->end_early(trailers);
    return true;
}

// Reads and discards the rest of an upload that the upstream no longer wants. Closing the connection instead
// would be unsafe: the response headers did not announce a close, so the client might be sending its next
// request at that moment.
void Exchange::discard_upload(std::span<const http::Field> trailers) {
    if (!delivery_.ended_early) on_early_end(trailers);
    delivery_.discards_upload = true;
    request_->body.start_discarding();

    // Limit the time spent on discarding, except after a replay. Many clients read the response only after
    // sending their last byte, so a short limit could keep them from getting the stored response.
    if (!context().flags.has(filters::Flag::kReplayed)) {
        worker_.loop().cancel(request_deadline_);
        worker_.loop().schedule(linger_deadline_, http::Linger::kMin);
    }
    request_->body.read_enable();
}

void Exchange::on_linger_deadline() {
    if (!client_->response_finished()) client_->finish();
}

void Exchange::on_end(std::span<const http::Field> trailers) {
    if (detached()) {
        discard_response();
        return;
    }

    const http::RequestHead& head = request_->head();
    const bool worth_reading =
        (!head.http2 && head.keep_alive) || context().flags.has(filters::Flag::kReplayed);
    if (delivery_.keeps_receiving && !client_->request_complete() && worth_reading) {
        discard_upload(trailers);
        return;
    }

    if (context().grpc) record_grpc_code(grpc::code_of(trailers));
    client_->finish(trailers);
}

void Exchange::on_failed(const Failed& failed) {
    if (detached()) {
        discard_response();
        return;
    }

    if (failed.may_have_executed && says_not_executed(failed.failure) && !request_->is_read_only()) {
        // The last attempt was not executed, but an earlier one may have been, so the client must not be told
        // that nothing happened.
        context().flags |= problem_for(failed.failure).flags;
        fail({Failure::kRetryRefused});
        return;
    }

    fail(failed);
}

// ---- ending the exchange ----------------------------------------------------------------------------------

// Returns true while the request waits for an endpoint, a connection, or the upstream's 100 Continue. No idle
// timeout covers these waits.
bool Exchange::waits_to_be_sent() const {
    if (delivery_.progress == Progress::kWaiting) return true;
    return request_->head().expects_continue && !request_->body.complete() && !detached() &&
           client_->request_bytes() == 0 && !client_->response_started();
}

// Sets the request's deadline. While the request waits to be sent, the route's timeout limits that wait, even
// if the request has no total time limit.
void Exchange::arm_timeout() {
    uv::Loop& loop = worker_.loop();
    std::optional<Duration> left = request_->time_left(loop.now());
    if (waits_to_be_sent()) left = filters::exchange_time(context().route->timeout_or_default(), left);
    if (left) {
        loop.schedule(request_deadline_, *left);
    } else {
        loop.cancel(request_deadline_);
    }
}

void Exchange::on_request_deadline() {
    if (!detached() && client_->response_finished()) return;  // queued behind earlier responses
    if (delivery_.discards_upload) {
        client_->finish();
        return;
    }

    const bool has_time = request_->time_left(worker_.loop().now()).value_or(Duration::max()) > Duration(0);
    if (has_time && !waits_to_be_sent()) {
        arm_timeout();
        return;
    }

    response_->expire();
}

Exchange::Holding Exchange::holding() const {
    // Do not count a body that has a reservation in the BodyQueue, because the queue already limits the
    // body's size and upload time. A request's eviction cost grows with time, including the time spent
    // waiting in that queue. If the body counted, it would therefore be evicted as soon as its turn came.
    const bool is_reserved = request_->body_reservation.bytes != 0;

    // A request with an idempotency key continues without its client, so evicting it would not free its
    // response.
    const bool ends_with_client = request_->upstream != nullptr && !request_->runs_to_completion();
    return {.bytes = (is_reserved ? 0 : request_->body.memory()) + request_->reserved_bytes() +
                     request_->arena.memory(),
            .unread_response_bytes = ends_with_client ? request_->upstream->unread_response_bytes() : 0,
            .waits_for_memory = request_->waits_for == WaitsFor::kMemory && !client_->request_complete(),
            .route = request_->route != nullptr ? request_->route->settings->name : std::string_view()};
}

bool Exchange::blocks_other_requests() const {
    const Budget& budget = worker_.budget();
    if (budget.sockets_scarce() || budget.in_shortage(worker_.loop().now())) return true;
    return request_->endpoint && request_->worker_cluster()->is_saturated();
}

void Exchange::on_bad_request(int status, const char* reason) {
    response_.reset();
    if (context().arena == nullptr) prepare_context();
    if (client_->transport().tls_failure().kind == tls::FailureKind::kPlainText)
        context().response_fields.add(http::kServiceField, http::kServiceRefused);
    fail({.failure = failure_for_bad_request(status), .detail = reason, .status = status});
}

void Exchange::on_aborted(http::AbortReason reason) {
    // The response was already complete, so the abort does not count as a failure.
    if (delivery_.ended_early) {
        delivery_.client_gone = reason != http::AbortReason::kShutdown;
        return;
    }

    delivery_.client_gone = reason == http::AbortReason::kClientGone;
    if (delivery_.client_gone || reason == http::AbortReason::kCanceled) {
        context().flags.set(filters::Flag::kClientClosed);
    } else if (reason != http::AbortReason::kShutdown) {
        context().flags.set(filters::Flag::kClientProtocolError);  // the client was too slow
        request_->ending.client = Ending::Client::kTooSlow;
    }
}

void Exchange::record_ending(const ClientOutcome& client) {
    Ending& ending = request_->ending;
    ending.status = client.head_status;
    if (request_->grpc_result) ending.code = request_->grpc_result->code;
    const filters::KeyOutcome key = context().key_outcome;
    if (key == filters::KeyOutcome::kReplayed || key == filters::KeyOutcome::kWaited)
        ending.replayed = http::is_server_error(ending.status);
    if (!context().flags.has(filters::Flag::kClientClosed)) return;
    const bool waited =
        client_->response_status() == 0 && client_->request_complete() && client.took >= Ending::kWaitMin;
    ending.client = waited ? Ending::Client::kGaveUp : Ending::Client::kLeft;
}

void Exchange::on_closed() {
    ClientOutcome& client = request_->client.emplace();
    client.head_status = client_->response_status();
    if (context().grpc) count_grpc(client);

    // A response that did not fully reach its client does not count as a success, regardless of its status.
    client.status = context().flags.has(filters::Flag::kClientClosed) ? 0 : client.head_status;
    client.bytes_in = client_->request_bytes();
    client.bytes_out = client_->response_bytes();
    client.took = worker_.loop().now() - client_->began();
    record_ending(client);

    // on_head() drains the client's connection if the service is down, but it sees neither a canceled request
    // nor an error in gRPC trailers. Handle those two cases here. They matter only for HTTP/2, where the
    // connection stays open afterward.
    if (request_->downstream->speaks_http2() && (client.status == 0 || http::is_server_error(client.status)))
        drain_if_application_is_down();
    if (request_->route != nullptr) count_path(worker_, *request_);

    request_->body.close();
    if (!must_deliver()) response_.reset();
    if (!response_ && !request_->outlives_client) {
        request_->count();
    } else {
        if (!request_->late) request_->stream_slot = client_->hold_stream_slot();
        request_->head_charge.set(worker_.budget(),
                                  http::kStreamBytes + http::large_head_bytes(client_->request().bytes_size));
    }

    // Move the request headers from the stream into the Request. The stream is reused immediately, but the
    // Request lives at least until the current event ends.
    client_->release_head(request_->own_head(), request_->own_storage());
    client_ = nullptr;
    if (!response_) {
        release();
        return;
    }

    worker_.detached_exchanges().push_back(*this);
    schedule_drop();
}

void Exchange::release() {
    worker_.loop().cancel(request_deadline_);
    worker_.loop().cancel(linger_deadline_);
    worker_.loop().cancel(drop_timer_);
    leave_list();
    response_.reset();
    worker_.loop().defer_delete(*this);
}

void Exchange::destroy() {
    request_.reset();
    worker_.exchanges().give(this);
}

}  // namespace outrider::proxy
