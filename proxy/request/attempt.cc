#include "proxy/request/attempt.h"

#include <algorithm>
#include <utility>

#include "base/bytes.h"
#include "base/http/service_field.h"
#include "proxy/health/endpoint_id.h"
#include "proxy/request/worker_context.h"
#include "proxy/telemetry/trace_spans.h"

namespace outrider::proxy {

namespace {

// The "go-ahead" is the 102 response with which an upstream sidecar asks for the rest of a body
// (request_body.h). A proxy in between may not pass it on, so the wait for it is limited. curl uses the
// same limit when it waits for 100 Continue.
constexpr Duration kGoAheadWaitMax = std::chrono::seconds(1);

struct OutcomeMetric {
    Counter* counter;
    std::string_view label;
};

OutcomeMetric metric_for(const ClusterMetrics& metrics, AttemptOutcome outcome) {
    switch (outcome) {
        case AttemptOutcome::kSuccess:
            return {metrics.success, "success"};
        case AttemptOutcome::kConnectFailed:
            return {metrics.connect_failed, "connect_failed"};
        case AttemptOutcome::kConnectTimeout:
            return {metrics.connect_timeout, "connect_timeout"};
        case AttemptOutcome::kReset:
            return {metrics.reset, "reset"};
        case AttemptOutcome::kIncomplete:
            return {metrics.incomplete, "incomplete"};
        case AttemptOutcome::kProtocolError:
            return {metrics.protocol_error, "protocol_error"};
        case AttemptOutcome::kTimeout:
            return {metrics.timeout, "timeout"};
        case AttemptOutcome::kCanceled:
            return {metrics.canceled, "canceled"};
        case AttemptOutcome::kDiscarded:
            return {metrics.discarded, "discarded"};
        case AttemptOutcome::kRefused:
            return {metrics.refused, "refused"};
        case AttemptOutcome::kMisdirected:
            return {metrics.misdirected, "misdirected"};
        case AttemptOutcome::kReturned:
            return {metrics.pipeline.returned, "returned"};
    }

    return {metrics.canceled, "canceled"};
}

bool has_cookie_pair(const http::RequestHead& request, std::string_view pair) {
    for (const http::FieldRef& field : request.all()) {
        if (field.id != http::FieldId::kCookie || field.dropped) continue;
        for (std::string_view rest = request.value(field); !rest.empty();)
            if (trim_ows(take_until(rest, ';')) == pair) return true;
    }
    return false;
}

// Returns true if the response sets a cookie that the request did not carry. Such a cookie must not leak to
// other clients on a pipelined connection. A cookie that is merely renewed is harmless, because the clients
// that share the connection already have it.
bool sets_new_cookie(const http::RequestHead& request, const http::ResponseHead& response) {
    return std::ranges::any_of(response.all(), [&](const http::FieldRef& field) {
        std::string_view value = response.value(field);
        return iequals(response.name(field), "Set-Cookie") &&
               !has_cookie_pair(request, trim_ows(take_until(value, ';')));
    });
}

}  // namespace

void Attempt::start(const Ref<WorkerCluster>& cluster, const Ref<Endpoint>& endpoint,
                    const StreamOptions& options, Duration per_try_timeout) {
    cluster_ = cluster;
    endpoint_ = endpoint;
    uv::Loop& loop = call_.worker().loop();
    began_ = loop.now();

    latency_.reset();
    head_sent_ = false;
    go_ahead_due_ = false;
    all_written_ = false;
    blocked_ = false;
    healthy_status_ = false;
    occupies_endpoint_ = options.protocol == config::Protocol::kHttp1 && options.read_timeout != Duration(0);
    status_.reset();
    if (call_.request().context.trace != nullptr) span_ = filters::new_span_id(call_.worker().random());

    per_try_timeout_ = per_try_timeout;
    if (per_try_timeout_ != Duration(0)) loop.schedule(per_try_timer_, per_try_timeout_);
    stream_ = cluster_->begin(endpoint_, *this, call_.request().head(), options, pipeline_group_);
    call_.request().upstream = stream_;
    const bool check_is_wanted = std::exchange(endpoint_->check.wanted, false);
    if (stream_ == nullptr) {
        end(AttemptOutcome::kConnectFailed, /*failed=*/false);
        call_.attempt_unlisted();
    } else if (stream_->connected()) {
        // Another request may have opened this HTTP/2 connection.
        const bool is_new = options.protocol == config::Protocol::kHttp2 && !stream_->reused();
        if (check_is_wanted || (is_new && !endpoint_->check.covers_all())) {
            await_address_check();
        } else {
            send_when_claimed();
        }
    }
}

void Attempt::await_address_check() {
    endpoint_->check.wait(call_.worker().loop(), call_.request().cluster().connect_timeout, address_waiter_);
}

void Attempt::on_address_checked(const AddressCheck::Verdict& verdict) {
    if (verdict.passed() || stream_->reused()) {
        send_when_accepted();
    } else if (verdict.unlisted) {
        cancel(AttemptOutcome::kConnectFailed, /*failed=*/false);
        call_.attempt_unlisted();
    } else if (verdict.unreachable) {
        stream_->abandon();
        on_failed({.error = *verdict.unreachable, .reason = "the sidecar did not confirm its address"});
    } else {
        cluster_->record_misdirection(*endpoint_, verdict.other_server);
        cancel(AttemptOutcome::kMisdirected, /*failed=*/true);
        call_.attempt_misdirected(verdict.other_server);
    }
}

void Attempt::make_late() {
    call_.worker().loop().cancel(per_try_timer_);
    cluster_->add_late(*this);
}

bool Attempt::cut() {
    cut_ = stream_->half_close();
    if (cut_) make_late();
    return cut_;
}

void Attempt::evict() {
    call_.fail(Failure::kRouteTimeout);
}

// ---- completion -------------------------------------------------------------------------------------------

void Attempt::end(AttemptOutcome outcome, bool failed) {
    stream_ = nullptr;
    call_.request().upstream = nullptr;
    uv::Loop& loop = call_.worker().loop();
    loop.cancel(per_try_timer_);
    loop.cancel(go_ahead_timer_);
    loop.cancel(send_timer_);
    awaits_claim_ = false;
    endpoint_->check.leave(address_waiter_);
    endpoint_->accept_line.leave(call_.worker().fine_timers(), accept_waiter_);
    endpoint_->accept_line.expect_accept(call_.worker().fine_timers());
    metric_for(cluster_->metrics(), outcome).counter->add();
    if (call_.request().context.trace != nullptr) trace(outcome, failed);
    if (pipeline_group_ != PipelineGroup::kNone) {
        cluster_->record_speed(*endpoint_, {.group = pipeline_group_,
                                            .latency = latency_.value_or(loop.now() - began_),
                                            .returned = outcome == AttemptOutcome::kReturned,
                                            .failed = failed || status_ == 429 || status_ >= 500});
        pipeline_group_ = PipelineGroup::kNone;
    }

    // An attempt that outlived its timeout counts as failed. Otherwise, it would reset the failure streak of
    // an endpoint that is always too slow.
    failed = (failed || late()) && !cut_;
    LateAttempt::leave_list();
    if (healthy_status_ && !failed) cluster_->record_success(*endpoint_, /*throttled=*/status_ == 429);
    const bool bad_status = !cut_ && status_ && outcome_of({.status = *status_}) == RequestOutcome::kFailure;
    cluster_->end(*endpoint_, failed ? std::nullopt : latency_, loop.now(), failed || bad_status);
}

void Attempt::trace(AttemptOutcome outcome, bool failed) const {
    uv::Loop& loop = call_.worker().loop();
    const filters::Context& context = call_.request().context;
    AttemptEntry entry;
    entry.span = span_;
    entry.method = context.request->method_text();
    entry.cluster = cluster_->name();
    entry.endpoint = address_in(endpoint_->address.id);
    entry.secured = endpoint_->address.tls.mode != tls::Mode::kOff;
    entry.path = context.target;
    entry.outcome = metric_for(cluster_->metrics(), outcome).label;
    if (status_) entry.status = *status_;
    entry.failed = failed;

    // Compute the end time from the wall clock reading that was taken when the request arrived. The wall
    // clock may jump, so a new reading could make the attempt appear to begin before its request.
    entry.ended = {context.received.unix_micros +
                   (loop.now() - call_.request().began) / std::chrono::microseconds(1)};
    entry.duration = loop.now() - began_;
    call_.worker().traces().add(attempt_span(entry, *context.trace));
}

// The upstream's spans become children of the attempt's span, so that a trace distinguishes retries from the
// first attempt.
void Attempt::begin_sending() {
    head_sent_ = true;
    if (filters::TraceIds* const ids = call_.request().context.trace) ids->set_parent(span_);
}

void Attempt::await_go_ahead() {
    go_ahead_due_ = true;
    call_.worker().loop().schedule(go_ahead_timer_, kGoAheadWaitMax);
}

// Resumes an upload that was waiting for the go-ahead. If the body is already complete, does nothing, so that
// the body keeps its retry buffer. Resuming may deliver bytes from the client that cause the call to end. The
// Event keeps the call alive until this function returns.
void Attempt::go_ahead() {
    const uv::Loop::Event event(call_.worker().loop());
    if (RequestBody& body = call_.request().body; !body.complete()) body.on_go_ahead();
}

void Attempt::report_progress() const {
    call_.sink().on_progress(all_written_ && !blocked_ ? Progress::kSent : Progress::kSending);
}

void Attempt::request_sent() {
    all_written_ = true;
    report_progress();
    if (per_try_timeout_ != Duration(0) && active() && !status_)
        call_.worker().loop().schedule(per_try_timer_, per_try_timeout_);
}

void Attempt::succeeded() {
    if (status_ < 500 && endpoint_->address.health) endpoint_->address.health->record_response();
    end(AttemptOutcome::kSuccess, /*failed=*/false);
}

void Attempt::fail_invalid_response(const char* reason) {
    on_failed({.error = http::ClientError::kProtocol, .request_sent = true, .reason = reason});
}

void Attempt::cancel(AttemptOutcome outcome, bool failed) {
    http::ClientStream& stream = *stream_;
    // A late attempt is one that continues after its timeout (attempt.h). It must not send any bytes after
    // attempt_end, but stream.cancel() may leave the connection open. Treat the cancellation of a late
    // attempt as a timeout, so that the code below calls stream.abandon(), which ends the stream at once.
    if (late() && outcome == AttemptOutcome::kCanceled) outcome = AttemptOutcome::kTimeout;
    end(outcome, failed);
    if (outcome == AttemptOutcome::kCanceled) {
        stream.cancel();
    } else {
        stream.abandon();
    }
}

void Attempt::record_status(int status) {
    call_.worker().loop().cancel(per_try_timer_);
    latency_ = call_.worker().loop().now() - began_;
    cluster_->record_response(*latency_);
    record_sign_of_life();
    record_result(status);
}

void Attempt::record_result(int status) {
    status_ = status;
    if (call_.request().is_lookup) return;
    healthy_status_ = !http::is_server_error(status);
    // Do not hold an error against the endpoint if it arrives when the gRPC deadline expires. Otherwise, a
    // client with short deadlines could get every endpoint ejected.
    if (!healthy_status_ && !late() && !call_.request().at_grpc_deadline(call_.worker().loop().now())) {
        cluster_->record_failure(*endpoint_, "status " + std::to_string(status),
                                 call_.worker().loop().wall());
    }
}

void Attempt::record_sign_of_life() {
    if (endpoint_->address.health)
        endpoint_->address.health->record_sign_of_life(call_.worker().loop().now());
}

void Attempt::on_connected() {
    record_sign_of_life();
    if (endpoint_->check.covers(endpoint_->check.add_connection())) {
        send_when_accepted();
    } else {
        await_address_check();
    }
}

void Attempt::send_when_accepted() {
    uv::Loop& loop = call_.worker().loop();
    const uv::Loop::Event event(loop);
    const Request& request = call_.request();
    if (!request.owns_key() || !endpoint_->local || !stream_->awaits_accept()) {
        endpoint_->accept_line.leave(call_.worker().fine_timers(), accept_waiter_);
        send_when_claimed();
        return;
    }

    const Duration wait_max = request.read_timeout(request.cluster());
    if (wait_max != Duration(0) && loop.now() - began_ >= wait_max) {
        give_up_on_accept();
        return;
    }
    if (accept_waiter_.has_moved_up) call_.prepare_to_send(SendTime::kSoon);
    endpoint_->accept_line.wait(call_.worker().fine_timers(), accept_waiter_);
}

void Attempt::send_when_claimed() {
    awaits_claim_ = !call_.prepare_to_send(SendTime::kNow);
    if (awaits_claim_) {
        call_.request().waits_for = WaitsFor::kKey;
        return;
    }
    call_.attempt_ready();
}

void Attempt::resume_sending() {
    if (awaits_claim_) call_.worker().fine_timers().schedule(send_timer_, Duration(0));
}

// Fails a request with an idempotency key that has waited too long for the server to accept its connection
// (accept_line.h). The error is a read timeout rather than a connect timeout, to match what a request without
// a key gets when it is stuck in the same accept queue.
void Attempt::give_up_on_accept() {
    const http::ClientFailure failure{.error = http::ClientError::kReadTimeout};
    cluster_->record_failure(*endpoint_, classify_error(failure.error).text, call_.worker().loop().wall());
    call_.attempt_failed(failure);
}

bool Attempt::waits_for_busy_server() {
    return !call_.leaves_busy_server();
}

void Attempt::on_response_head(http::ResponseHead& head) {
    if (!head_sent_) [[unlikely]] {
        stream_->abandon();
        on_failed(
            {.error = http::ClientError::kProtocol, .reason = "the upstream sent data before the request"});
        return;
    }

    if (!endpoint_->address.service.empty() && http::is_service_refusal(head)) {
        const std::string_view reason = http::service_refusal_reason(head);
        cluster_->record_misdirection(*endpoint_, reason);
        cancel(AttemptOutcome::kMisdirected, /*failed=*/true);
        call_.attempt_misdirected(reason);
        return;
    }

    const Request& request = call_.request();
    if (request.cluster().pipelining && sets_new_cookie(request.head(), head))
        cluster_->record_new_cookie(request.pipeline_user());

    // The upstream has responded without rejecting the request, so send the rest of the body without waiting
    // for the go-ahead signal.
    if (go_ahead_timer_.scheduled()) call_.worker().loop().schedule(go_ahead_timer_, Duration(0));
    if (head.status == RequestBody::kGoAheadStatus && go_ahead_due_) {
        go_ahead_due_ = false;
        return;
    }

    call_.attempt_head(head);
}

void Attempt::on_response_body(std::span<const std::string_view> slices) {
    call_.sink().on_body(slices, SliceLifetime::kEventEnd);
}

bool Attempt::on_early_response_end(std::span<const http::Field> trailers) {
    return call_.attempt_early_end(trailers);
}

void Attempt::on_response_end(std::span<const http::Field> trailers) {
    call_.attempt_end(trailers);
}

void Attempt::on_request_blocked() {
    blocked_ = true;
    report_progress();
    call_.request().body.read_disable();
}

void Attempt::on_request_drained() {
    blocked_ = false;
    call_.attempt_drained();
    report_progress();
    call_.request().body.read_enable();
}

std::size_t Attempt::response_capacity() {
    return call_.sink().response_limit();
}

uv::TcpStream* Attempt::response_splice_sink() {
    return call_.sink().splice_sink();
}

void Attempt::on_failed(const http::ClientFailure& failure) {
    // A pipelined connection has handed this request back without a response. One broken connection hands
    // back many requests at once, so they do not count as failures of the endpoint.
    if (failure.returned) {
        // The counter no longer exists if a reload has switched the cluster to pooled connections.
        const bool counted = cluster_->metrics().pipeline.returned != nullptr;
        end(counted ? AttemptOutcome::kReturned : AttemptOutcome::kCanceled, /*failed=*/false);
        call_.attempt_failed(failure);
        return;
    }

    const ErrorClass error = classify_error(failure.error);
    const bool local = failure.error == http::ClientError::kLocal;  // not the endpoint's fault
    const WallTime wall = call_.worker().loop().wall();
    if (failure.error == http::ClientError::kConnectRefused) {
        cluster_->record_refusal(*endpoint_, error.text, wall);
    } else if (failure.error == http::ClientError::kConnectTimeout) {
        cluster_->record_connect_timeout(*endpoint_, error.text, wall);
    } else if (suggests_other_service(failure)) {
        // Record this failure as a connect timeout, because a connect timeout has the effect that is wanted
        // here: the endpoint becomes unhealthy, but keeps its connections.
        cluster_->record_connect_timeout(*endpoint_, error.text, wall);
    } else if (!local && is_endpoint_fault(failure)) {
        cluster_->record_failure(*endpoint_, error.text, wall);
    }

    // Probe the endpoint even if this request cannot be resent. If the endpoint is down, later requests then
    // wait instead of failing.
    if (failure.closed_new_connection) cluster_->request_probe(*endpoint_);
    const bool refused = failure.unprocessed && failure.error == http::ClientError::kReset;
    end(refused ? AttemptOutcome::kRefused : error.outcome, !local && !refused);
    call_.attempt_failed(failure);
}

// Handles a stream timeout. For a request that owns an idempotency key, returns true to keep the stream open,
// because a late response could still be stored.
bool Attempt::on_stalled(const http::ClientFailure& failure) {
    if (!call_.request().owns_key()) return false;
    uv::Loop& loop = call_.worker().loop();
    const uv::Loop::Event event(loop);
    occupies_endpoint_ = false;
    if (late()) {
        cluster_->release_soon();
        return true;
    }

    if (is_endpoint_fault(failure))
        cluster_->record_failure(*endpoint_, classify_error(failure.error).text, loop.wall());
    call_.attempt_failed(failure);
    return true;
}

// True when the failure of an established connection says something about the endpoint's health.
bool Attempt::is_endpoint_fault(const http::ClientFailure& failure) const {
    if (late() || failure.error == http::ClientError::kHeadTooLarge) return false;
    // An upstream may close a keep-alive connection at any time.
    if (failure.reused && failure.error == http::ClientError::kReset) return false;
    const Request& request = call_.request();
    if (request.at_grpc_deadline(call_.worker().loop().now())) return false;
    // If the client chose a protocol other than the cluster's, the endpoint may simply not support it.
    const bool other_protocol = request.protocol(request.cluster()) != request.cluster().protocol;
    return !other_protocol || (request.context.grpc && head_sent_) ||
           failure.error == http::ClientError::kReadTimeout;
}

// Returns true if a failed TLS or HTTP/2 handshake suggests that another service has taken over the
// endpoint's address. That service's sidecar would normally say so with a 421, but it cannot respond if the
// handshake fails. Returns false for the last usable endpoint, so that clients see the handshake error.
bool Attempt::suggests_other_service(const http::ClientFailure& failure) const {
    const bool no_handshake =
        failure.is_tls_error() || (failure.unprocessed && failure.error == http::ClientError::kProtocol);
    return no_handshake && !endpoint_->address.service.empty() && is_endpoint_fault(failure) &&
           cluster_->has_other(*endpoint_);
}

void Attempt::on_per_try_timeout() {
    if (accept_waiter_.in_list()) {
        give_up_on_accept();
        return;
    }

    // The body was too large to buffer, so a retry is impossible. Let this attempt continue instead.
    if (head_sent_ && !call_.request().body.replayable()) return;

    // The attempt is waiting for the key store or for the client's body, not for the endpoint, so restart the
    // timer.
    if (awaits_claim_ || (head_sent_ && !call_.request().body.complete())) {
        call_.worker().loop().schedule(per_try_timer_, per_try_timeout_);
        return;
    }

    const WallTime wall = call_.worker().loop().wall();
    http::ClientFailure failure;
    failure.request_sent = head_sent_;
    if (head_sent_) {
        failure.error = http::ClientError::kReadTimeout;
        if (!stream_->behind_another())
            cluster_->record_failure(*endpoint_, "no response within per_try_timeout", wall);
    } else {
        failure.error = http::ClientError::kConnectTimeout;
        cluster_->record_connect_timeout(*endpoint_, "no connection within per_try_timeout", wall);
    }

    call_.attempt_failed(failure);
}

}  // namespace outrider::proxy
