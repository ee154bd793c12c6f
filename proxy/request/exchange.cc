#include "proxy/request/exchange.h"

#include <algorithm>
#include <cmath>

#include "base/bytes.h"
#include "base/tls/caller.h"
#include "base/url_path.h"
#include "proxy/worker.h"

namespace outrider::proxy {

namespace {

std::string_view without_port(std::string_view authority) {
    if (!authority.empty() && authority.front() == '[') return authority.substr(0, authority.find(']') + 1);
    return authority.substr(0, authority.find(':'));
}

bool host_matches(std::string_view wanted, std::string_view authority) {
    std::string_view host = without_port(authority);
    if (!host.empty() && host.back() == '.') host.remove_suffix(1);  // a fully qualified name
    if (wanted.size() > 1 && wanted[0] == '*' && wanted[1] == '.') {
        const std::string_view suffix = wanted.substr(1);
        return host.size() > suffix.size() && iequals(host.substr(host.size() - suffix.size()), suffix);
    }
    return iequals(host, wanted);
}

// Whole segments: "/pay" matches "/pay" and "/pay/x", not "/payments".
bool prefix_matches(std::string_view prefix, std::string_view path) {
    if (path.substr(0, prefix.size()) != prefix) return false;
    return prefix.back() == '/' || path.size() == prefix.size() || path[prefix.size()] == '/';
}

bool matches(const config::MatchSettings& match, const http::RequestHead& request) {
    if (!match.host.empty() && !host_matches(match.host, request.authority())) return false;
    if (!match.path.empty() && request.path() != match.path) return false;
    if (!match.path_prefix.empty() && !prefix_matches(match.path_prefix, request.path())) return false;
    if (!match.methods.empty() &&
        std::find(match.methods.begin(), match.methods.end(), request.method_text()) == match.methods.end()) {
        return false;
    }
    return std::all_of(match.headers.begin(), match.headers.end(), [&](const config::HeaderMatch& wanted) {
        return std::any_of(request.all().begin(), request.all().end(), [&](const http::FieldRef& f) {
            return iequals(request.name(f), wanted.name) && request.value(f) == wanted.value;
        });
    });
}

// Returns the first matching route in file order, or null.
const RouteEntry* find_route(const ListenerEntry& listener, const http::RequestHead& request) {
    for (const RouteEntry& route : listener.routes) {
        if (!route.settings->forwards.empty()) break;  // forwarding routes come last
        if (matches(route.settings->match, request)) return &route;
    }
    return nullptr;
}

// True if the upstream gets an idempotency key with this request. The filters must have run.
bool passes_key_on(const filters::Context& context) {
    const http::RequestHead& head = *context.request;
    const bool writes = head.method_text() == "POST" || head.method_text() == "PATCH";
    if (context.key == nullptr && !writes) return false;
    const auto& keys = context.route->idempotency;
    const std::string_view name = keys ? std::string_view(keys->header) : "Idempotency-Key";
    return std::any_of(head.all().begin(), head.all().end(), [&](const http::FieldRef& f) {
        return !f.dropped && iequals(head.name(f), name) && !head.value(f).empty();
    });
}

}  // namespace

void Exchange::begin(http::ServerStream& client, Ref<Downstream> downstream,
                     const Ref<WorkerSnapshot>& configuration, const ListenerEntry& listener) {
    client_ = &client;
    delivery_ = {};
    request_ = worker_.new_request();
    request_->downstream = std::move(downstream);
    request_->configuration = configuration;
    request_->listener = &listener;
    request_->context.request = &client.request();
    worker_.request_began();
}

// ---- the request ------------------------------------------------------------------------------------------

void Exchange::prepare_context() {
    filters::Context& context = request_->context;
    context.listener = request_->listener->settings;
    context.node = &request_->configuration->shared->settings.node;
    if (const auto& trace = request_->configuration->shared->settings.trace) context.tracing = &*trace;
    context.from_member = is_from_member(*request_->listener, request_->head());
    context.grpc = grpc::is_call(request_->head());
    context.tie = request_->downstream->tie();
    if (!detached()) {
        // The address is copied, because the request may outlive the connection.
        context.peer_ip = request_->arena.copy(context.from_member ? forwarded_client(request_->head())
                                                                   : client_->peer_ip());
        if (context.listener->tls != tls::Mode::kOff) identify_caller();
    }
    context.received = worker_.loop().wall();
    context.random = &worker_.random();
    context.arena = &request_->arena;
    context.target = request_->head().path_and_query();
    context.authority = request_->head().authority();
    worker_.chain().identify(context);
}

void Exchange::identify_caller() {
    const tls::Session* const session = client_->transport().tls_session();
    context().secured = session != nullptr;
    if (session == nullptr || context().listener->tls == tls::Mode::kPublic) return;
    // A member speaks for its client. The password alone is not enough for that, since it may have travelled
    // in plain text.
    const bool forwarded = context().from_member && session->peer_has_own_identity();
    context().caller = request_->arena.copy(forwarded ? request_->head().value_of("Outrider-Caller")
                                                      : std::string_view(session->caller()));
}

// The connection may be older than the listener's `tls`. False: the request was refused, and this exchange
// may be gone.
bool Exchange::check_transport() {
    const tls::Mode mode = context().listener->tls;
    const tls::Session* const session = client_->transport().tls_session();
    if (session == nullptr) request_->listener->plaintext_requests[worker_.index()]->add();
    if (mode == tls::Mode::kOptional ||
        (session != nullptr && (mode == tls::Mode::kPublic || session->peer_verified())))
        return true;
    client_->close_after();
    fail(Failure::kBadRequest, session == nullptr ? "this port speaks TLS, and the client sent plain text"
                                                  : "this port requires a client certificate; connect again");
    return false;
}

void Exchange::on_request() {
    request_->began = worker_.loop().now();
    request_->body.open(*client_);
    for (http::FieldRef& f : request_->head().all())
        f.came_dropped = f.dropped;
    prepare_context();
    if (context().listener->tls != tls::Mode::kOff && !check_transport()) return;
    if (request_->head().method == http::Method::kConnect) {
        if (!request_->head().http2) client_->close_after();  // the rest is tunnel data
        fail(Failure::kConnectMethod);
        return;
    }
    if (context().from_member && serve_member_poll()) return;
    if (!context().from_member && request_->head().find("Outrider-Member") != nullptr)
        return refuse_wrong_member();
    if (context().grpc && grpc::has_bad_binary_field(request_->head()))
        return fail(Failure::kBadRequest, "Metadata whose name ends in -bin must be base64.");
    if (!normalize_path()) return;
    const RouteEntry* const route = find_route(*request_->listener, request_->head());
    if (route == nullptr) {
        fail(Failure::kNoRoute);
        return;
    }
    set_route(*route);
    if (const auto& callers = route->settings->callers;
        !callers.empty() && !tls::is_listed(callers, context().caller)) {
        fail(Failure::kCallerNotAllowed);
        return;
    }
    route->to_leader != nullptr ? guard() : run_filters();
}

void Exchange::set_route(const RouteEntry& route) {
    if (!route.settings->forwards.empty()) {
        const auto& keys = request_->route->settings->idempotency;  // of the guarded route
        delivery_.forwards_key = keys && request_->head().find(keys->header) != nullptr;
    }
    request_->route = &route;
    context().route = route.settings;
    if (route.settings->safe) request_->repeatable = true;
    context().filters = route.filters;
    context().rate_limiter = route.rate_limiter.get();
    context().policies = &request_->configuration->routes[route.index].policies;
}

// Gives routes, keys and the application the same path. False: the path was refused, and this exchange may be
// gone.
bool Exchange::normalize_path() {
    const std::string_view path = request_->head().path();
    if (!request_->listener->settings->normalize_path || is_plain_path(path)) return true;
    const Result<std::string> normal = normal_path(path);
    if (!normal) {
        if (!request_->head().http2) client_->close_after();  // as for every invalid request
        fail(Failure::kBadRequest, normal.error());
        return false;
    }
    request_->head().replace_path(
        request_->arena.join({*normal, request_->head().path_and_query().substr(path.size())}));
    context().target = request_->head().path_and_query();
    return true;
}

void Exchange::run_filters() {
    context().now = worker_.loop().now();
    const filters::FilterStatus filter_status = worker_.chain().on_request(context());
    if (const auto* local = std::get_if<filters::LocalResponse>(&filter_status)) {
        respond_locally(*local);
        return;
    }
    if (const auto* refusal = std::get_if<filters::Refuse>(&filter_status)) {
        refuse(*refusal);
        return;
    }
    if (const auto* pause = std::get_if<filters::Pause>(&filter_status)) {
        request_->policy_metrics().fault_delays->add();
        paused_ = true;
        worker_.loop().schedule(*this, pause->time);
        return;
    }
    // The timeout runs from the request head, so a filter's pause counts too.
    if (const std::optional<Duration> left = request_->time_left(context().now)) {
        if (*left <= Duration(0)) {
            fail(Failure::kRouteTimeout);
            return;
        }
        worker_.loop().schedule(*this, *left);
    }
    if (context().skips_default_timeouts() && !detached()) {
        const config::ListenerSettings& listener = *context().listener;
        client_->disable_body_timeouts({.request_idle = !listener.body_idle_timeout_given,
                                        .request_rate = !listener.min_body_rate_given,
                                        .response_idle = !listener.body_idle_timeout_given});
    }
    if (context().route->upstream_deduplicates && passes_key_on(context())) request_->repeatable = true;
    response_ = request_->configuration->routes[request_->route->index].stack->handle(request_, *this);
    response_->start();  // last: may release this exchange
}

void Exchange::refuse(const filters::Refuse& refusal) {
    switch (refusal.why) {
        case filters::Refusal::kNoRangesKey:
            fail(Failure::kNoRangesKey, refusal.detail);
            break;
        case filters::Refusal::kRateLimited:
            request_->policy_metrics().rate_limited->add();
            fail(Failure::kRateLimited, {}, refusal.retry_after);
            break;
        case filters::Refusal::kKeyMissing:
            fail(Failure::kKeyMissing);
            break;
        case filters::Refusal::kKeyMalformed:
            fail(Failure::kKeyMalformed, refusal.detail);
            break;
        case filters::Refusal::kLoop:
            fail(Failure::kLoop);
            break;
        case filters::Refusal::kDeadlinePassed:
            fail(Failure::kDeadlinePassed);
            break;
        case filters::Refusal::kFault: {
            request_->policy_metrics().fault_aborts->add();
            const Problem problem = problem_for(Failure::kFaultInjected);
            context().flags |= problem.flags;
            respond_with_problem(problem, refusal.status, problem.detail);
            break;
        }
    }
}

// ---- the response -----------------------------------------------------------------------------------------

void Exchange::on_informational(http::ResponseHead& head) {
    if (!detached()) client_->send_informational(head);
}

void Exchange::on_head(http::ResponseHead& head) {
    if (detached()) return discard_response();
    if (request_->route->to_leader != nullptr && !accept_position(head)) {
        send_to_leader();
        return;
    }
    if (context().grpc) begin_grpc_response(head);
    const bool tunnel = head.status == 101;
    if (tunnel) worker_.loop().cancel(*this);
    context().response = &head;
    context().status = head.status;
    worker_.chain().on_response(context());
    const filters::Additions& added = context().response_fields;
    client_->start_response(head.status, head.reason(), head.framing, head.content_length,
                            http::HeadWriter::bound(head) + added.bytes() + 64, [&](http::HeadWriter& out) {
                                out.fields(head);
                                for (const http::Field& f : added.all())
                                    out.field(f.name, f.value);
                                if (!tunnel) return;
                                for (const http::FieldRef& f : head.all()) {
                                    if (f.id == http::FieldId::kUpgrade) out.field("Upgrade", head.value(f));
                                }
                            });
    context().response = nullptr;  // the source owns the head
    // This must come last: it delivers the bytes that the client has already sent.
    if (tunnel) client_->start_tunnel();
}

void Exchange::on_body(std::span<const std::string_view> slices, SliceLifetime valid) {
    if (detached()) return;
    client_->write_body(slices, valid == SliceLifetime::kEventEnd);
    // The connection's first response learns of backpressure later (on_response_blocked). A response queued
    // behind others knows now.
    if (client_->blocked()) response_->pause();
}

void Exchange::on_end(std::span<const http::Field> trailers) {
    if (detached()) return;
    if (context().grpc) record_grpc_code(grpc::code_of(trailers));
    client_->finish(trailers);  // last: may release this exchange
}

void Exchange::on_failed(const Failed& failed) {
    const bool lost_lead_first = failed.failure == Failure::kNotLeading && !failed.may_have_executed;
    if (detached()) {
        const bool goes_on =
            lost_lead_first && context().key && !context().from_member && !request_->body.lost();
        return goes_on ? send_to_leader() : discard_response();
    }
    const bool not_begun = lost_lead_first && !client_->response_started();
    const bool no_upstream = failed.failure == Failure::kNoEndpoint ||
                             failed.failure == Failure::kConnectRefused ||
                             failed.failure == Failure::kUpstreamReset ||
                             failed.failure == Failure::kConnectTimeout || is_tls_failure(failed.failure);
    if (request_->min_position && no_upstream && !client_->response_started()) {
        send_to_leader();
    } else if (not_begun && context().from_member) {
        refuse_member();
    } else if (not_begun && !request_->body.lost()) {
        send_to_leader();
    } else if (failed.may_have_executed && says_not_executed(failed.failure) && !request_->is_read_only()) {
        // The failure is true of the last attempt only.
        const bool lead_lost = failed.failure == Failure::kNotLeading;
        if (!lead_lost) context().flags |= problem_for(failed.failure).flags;
        fail(lead_lost ? Failure::kLeaderLost : Failure::kRetryRefused);
    } else {
        fail(failed.failure, failed.detail, failed.retry_after);
    }
}

void Exchange::fail(Failure failure, std::string_view detail, Duration retry_after) {
    const Problem problem = problem_for(failure);
    context().flags |= problem.flags;
    respond_with_problem(problem, problem.status, detail.empty() ? problem.detail : detail, retry_after);
}

void Exchange::respond_with_problem(const Problem& problem, int status, std::string_view detail,
                                    Duration retry_after) {
    if (detached()) return discard_response();
    request_->own_error = problem.flags.has(filters::Flag::kNR) ? "no route matched" : problem.proxy_status;
    // 421 is for the member that forwarded the request, not for its client.
    if (context().grpc && status != 421) return fail_grpc(problem, status, detail, retry_after);
    if (client_->response_started()) return client_->abort();  // the client must see truncation
    ProblemDocument document{problem.type, status, detail, context().request_id, {}, {}};
    document.with_error = context().key != nullptr || request_->head().find("Idempotency-Key") != nullptr;
    std::string digest;
    std::string link;
    filters::Additions& fields = context().response_fields;
    if (!problem.type.empty()) {  // link the idempotency policy
        const std::string& url = request_->route->settings->idempotency->policy_url;
        document.policy = url.empty() ? std::string_view("urn:outrider:docs:idempotency") : url;
        link = "<" + std::string(document.policy) + ">; rel=\"describedby\"; type=\"text/html\"";
        fields.add("Link", link);
        if (context().key) document.key = digest = context().key->names.key.hex();
    }
    const std::string body = problem_json(document);
    const std::string via = proxy_status(context().node->name, problem.proxy_status, detail);
    fields.add("Content-Type", "application/problem+json");
    fields.add("Proxy-Status", via);
    const auto seconds = static_cast<std::int64_t>(std::ceil(seconds_of(retry_after)));
    const std::string retry_text = std::to_string(std::max<std::int64_t>(1, seconds));
    if (problem.retry_after) fields.add("Retry-After", retry_text);
    send_local_response(status, body);
}

void Exchange::respond_locally(const filters::LocalResponse& response) {
    if (detached()) return discard_response();
    if (response.status >= 400) request_->own_error = "the route's `respond`";
    const std::string via = proxy_status(context().node->name, {}, {});
    filters::Additions& fields = context().response_fields;
    if (!response.location.empty()) fields.add("Location", response.location);
    if (!response.content_type.empty()) fields.add("Content-Type", response.content_type);
    fields.add("Proxy-Status", via);
    send_local_response(response.status, response.body);
}

// Sends a complete, locally generated response.
void Exchange::send_local_response(int status, std::string_view body, http::Framing framing) {
    request_->body.drop();
    context().response = nullptr;
    context().status = status;
    worker_.chain().on_response(context());
    const filters::Additions& fields = context().response_fields;
    client_->start_response(status, http::reason_phrase(status), framing, body.size(), fields.bytes(),
                            [&](http::HeadWriter& out) {
                                for (const http::Field& f : fields.all())
                                    out.field(f.name, f.value);
                            });
    client_->write_body({&body, 1}, false);
    client_->finish();
}

// ---- ends -------------------------------------------------------------------------------------------------

void Exchange::on_timeout(Instant) {
    const uv::Loop::Event event(worker_.loop());
    if (!detached() && client_->response_finished()) return;  // queued behind earlier responses
    if (std::exchange(paused_, false)) {
        run_filters();
    } else {
        response_->expire();
    }
}

void Exchange::on_bad_request(int status, const char* reason) {
    response_.reset();
    if (context().arena == nullptr) prepare_context();
    const Problem problem = problem_for(status == 503 ? Failure::kTooManyConnections : Failure::kBadRequest);
    context().flags |= problem.flags;
    respond_with_problem(problem, status, reason);
}

void Exchange::on_aborted(http::AbortReason reason) {
    delivery_.client_gone = reason == http::AbortReason::kClientGone;
    if (delivery_.client_gone || reason == http::AbortReason::kCanceled) {
        context().flags.set(filters::Flag::kDC);
    } else if (reason != http::AbortReason::kShutdown) {
        context().flags.set(filters::Flag::kDPE);  // the client was too slow
    }
}

void Exchange::on_closed() {
    paused_ = false;
    ClientOutcome& client = request_->client.emplace();
    client.head_status = client_->response_status();
    if (context().grpc) count_grpc(client);
    // A response that did not reach its client completely is no success, whatever its status.
    client.status = context().flags.has(filters::Flag::kDC) ? 0 : client.head_status;
    client.bytes_in = client_->request_bytes();
    client.bytes_out = client_->response_bytes();
    client.took = worker_.loop().now() - client_->began();
    request_->body.close();
    if (!must_deliver()) response_.reset();
    if (response_ || !request_.is_unique()) {  // the request outlives its client
        request_->stream_slot = client_->hold_stream_slot();
        client_->release_head(request_->own_head(), request_->own_storage());
        context().request = &request_->own_head();
    }
    client_ = nullptr;
    if (!response_) return release();
    worker_.detached_exchanges().push_back(*this);
    schedule_drop();
}

void Exchange::release() {
    worker_.loop().cancel(*this);
    worker_.loop().cancel(drop_timer_);
    leave_list();
    response_.reset();
    request_.reset();
    worker_.exchanges().give(this);
}

}  // namespace outrider::proxy
