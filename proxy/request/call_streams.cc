// Moves a call's data during an attempt: the request goes upstream, and the response goes to the sink.
#include "base/bytes.h"
#include "base/expect.h"
#include "base/http/field_names.h"
#include "base/http/service_field.h"
#include "filters/limits/deadline.h"
#include "proxy/request/call.h"
#include "proxy/request/mirror.h"
#include "proxy/request/worker_context.h"
#include "proxy/snapshot/routing.h"

namespace outrider::proxy {

namespace {
// Leaves room for the deadlines, TE, the go-ahead, the names of the claim's and the service's fields, and the
// fields of the hooks.
constexpr std::size_t kOwnFieldsMax = 512;

constexpr const char* kNoGrpcStatus = "the response to a gRPC call has no grpc-status";

// A response with a length ends by itself, whatever its type.
bool is_event_stream(const http::ResponseHead& head) {
    if (head.framing == http::Framing::kLength || head.framing == http::Framing::kNone) return false;
    const std::string_view type = head.value_of(http::FieldId::kContentType);
    return iequals(type.substr(0, type.find_first_of("; \t")), "text/event-stream");
}

// A client that names localhost or an IP address means this sidecar, and no public server knows that name.
bool is_localhost_or_ip(std::string_view authority) {
    const std::string_view host = authority.substr(0, authority.find(':'));
    return host.starts_with('[') || host.find_first_not_of("0123456789.") == std::string_view::npos ||
           iequals(host, "localhost");
}

// Returns the Host that `endpoint` gets.
std::string_view authority_for(const filters::Context& context, const EndpointAddress& endpoint) {
    if (!endpoint.public_authority.empty() && context.route->rewrite.host.empty() &&
        is_localhost_or_ip(context.authority))
        return endpoint.public_authority;
    if (!context.authority.empty()) return context.authority;
    return endpoint.address.is_unix() ? "localhost" : std::string_view(endpoint.id);
}
}  // namespace

// ---- the request ------------------------------------------------------------------------------------------

void Call::attempt_ready(Attempt& attempt) {
    if (const std::optional<Failure> why = forbidden()) {  // slow connect, or late hedge
        attempt.cancel(AttemptOutcome::kCanceled, false);
        if (running() != nullptr) return;
        leave_phase();
        fail(*why);
        return;
    }
    if (end_if_caller_removed(false)) return;
    if (!expect(!request_->body.lost(), "an attempt sends the body from its first byte"))
        return fail(Failure::kInternal);
    attempt.sending();
    request_->sent = true;
    ++history_.delivered;
    start_request(output(attempt), *attempt.endpoint(), request_->claim, keep_body_for_refusal(attempt));
    RequestBody& body = request_->body;
    if (const std::string_view text = body.text(); !text.empty()) {
        attempt.stream().write_body({&text, 1}, false);
        body.on_text_sent();
        if (attempt.stream().queued() == 0) attempt_drained();
    }
    if (body.complete()) {
        finish_request(attempt);
    } else {
        body.resume();
    }
}

// Only the first requests of a connection can meet another service, so later ones copy and wait for nothing.
// Returns true if the body may be too large to keep, so that the attempt must ask for a go-ahead.
bool Call::keep_body_for_refusal(Attempt& attempt) {
    // The body of a batch or of a request with a key is kept anyway. The ForwardLayer has its own go-ahead.
    if (request_->no_implicit_retry || request_->route->forwards) return false;
    RequestBody& body = request_->body;
    const bool may_be_refused = !attempt.endpoint()->address.service.empty() && !attempt.stream().reused();
    // A body that an earlier attempt has left waiting needs a go-ahead on any connection.
    if (!may_be_refused && !body.awaits_go_ahead()) return false;
    body.await_go_ahead();
    const http::RequestHead& head = request_->head();
    if (body.complete() ||
        (head.framing == http::Framing::kLength && head.content_length <= RequestBody::kBeforeGoAhead))
        return false;
    attempt.await_go_ahead();
    return true;
}

// A buffered body counts as memory until the upstream's socket has taken it. After that only a key or a batch
// keeps the body. Any other exchange may go on for hours without it.
void Call::attempt_drained() {
    if (!request_->no_implicit_retry) request_->release_bytes(request_->reserved_bytes());
}

// The deadline fields state only a total limit, because the upstream ends its whole response at that time.
// per_try_timeout and the default timeout end earlier, and would cut a stream that makes progress.
void Call::start_request(http::ClientStream& stream, const Endpoint& endpoint, std::string_view claim,
                         bool asks_go_ahead) const {
    const std::string_view service = endpoint.address.service;
    const filters::Context& context = request_->context;
    const std::string_view authority = authority_for(context, endpoint.address);
    stream.start_request(request_->head(), context.target, authority,
                         context.edits.added.bytes() + claim.size() + service.size() + kOwnFieldsMax,
                         [&](http::HeadWriter& out) {
                             for (const http::Field& f : context.edits.added.all())
                                 out.field(f.name, f.value);
                             if (hooks_) hooks_->write_fields(out);
                             if (!claim.empty()) out.field(http::kClaimField, claim);
                             // The receiver ignores this field unless it follows every Via.
                             if (!service.empty()) out.field(http::kServiceField, service);
                             if (asks_go_ahead) out.field(http::kGoAheadField, "?1");
                             if (context.grpc) out.field("te", "trailers");
                             if (!context.time_left) return;
                             const Duration left = *request_->upstream_time_left(worker_.loop().now());
                             if (context.grpc) out.field("grpc-timeout", grpc::timeout_text(left));
                             out.text("Outrider-Deadline-Ms: ");
                             out.number(policy::deadline_header_ms(left));
                             out.text("\r\n");
                         });
}

// Output is batched, so the lease may end between the call's check and the system call.
http::ClientStream& Call::output(Attempt& attempt) const {
    if (hooks_) attempt.stream().send_before(hooks_->send_deadline());
    return attempt.stream();
}

void Call::finish_request(Attempt& attempt) const {
    // A gRPC request has no trailers.
    output(attempt).finish(request_->context.grpc ? std::span<const http::Field>()
                                                  : request_->body.trailers());
    attempt.request_sent();
}

void Call::on_request_body(std::span<const std::string_view> slices) {
    if (mirror_ != nullptr) mirror_->body(slices);
    if (request_->body.dropped() || abort_if_revoked()) return;
    Attempt* const attempt = running();
    if (tunnel_) {
        if (attempt != nullptr) output(*attempt).write_body(slices, true);
    } else if (attempt != nullptr && attempt->head_sent()) {
        output(*attempt).write_body(slices, true);
        request_->body.sent(slices);
    } else {
        request_->body.append(slices);
        request_->body.pause();
    }
}

void Call::on_request_end() {
    if (mirror_ != nullptr) std::exchange(mirror_, nullptr)->finish();
    if (request_->body.dropped() || abort_if_revoked()) return;
    Attempt* const attempt = running();
    if (tunnel_) {
        if (attempt != nullptr) attempt->stream().finish({});
    } else if (attempt != nullptr && attempt->head_sent()) {
        finish_request(*attempt);
    }
}

std::size_t Call::request_limit() const {
    const Attempt* const attempt = running();
    // A body that is kept for a retry is small, so it needs no larger reads.
    return attempt != nullptr && attempt->head_sent() && !request_->body.kept()
               ? attempt->stream().request_room()
               : uv::TcpStream::kRead;
}

// ---- the response -----------------------------------------------------------------------------------------

void Call::attempt_head(Attempt& attempt, http::ResponseHead& head) {
    if (abort_if_revoked()) return;
    if (head.status == 101) {
        begin_tunnel(attempt, head);
        return;
    }
    if (head.status < 200) {
        if (!second_ || !second_->active()) sink().on_informational(head);
        return;
    }
    if (const auto refusal = hooks_ ? hooks_->on_head(head, *attempt.endpoint()) : std::nullopt)
        return attempt_refused(attempt, *refusal);
    if (!expect(winner_ == nullptr && history_.delivered != 0,
                "a call accepts one response, to a sent request"))
        return fail(Failure::kInternal);
    attempt.record_status(effective_status(*request_, head));
    // No rule discards a response below 400, so the usual response needs no decision.
    if ((head.status >= 400 || attempt.status() >= 400) && discard_response(attempt, head)) return;
    accept(attempt, head.status);
    accepts_upload_ = accepts_upload(head) && !request_->context.grpc;
    event_stream_ = is_event_stream(head);
    if (event_stream_ && end_if_caller_removed(true)) return;
    grpc_status_due_ = request_->context.grpc && head.status == 200 && !grpc::code_of(head);
    speaks_grpc_ = grpc_status_due_ && grpc::is_content_type(head.value_of(http::FieldId::kContentType));
    if (grpc_status_due_ && head.framing == http::Framing::kNone) return;  // attempt_end() fails the call
    sink().on_head(head);
}

// Makes this attempt the winner, and cancels the other one.
void Call::accept(Attempt& attempt, int status) {
    leave_phase();
    winner_ = &attempt;
    request_->other_attempt_sent = history_.delivered > 1;
    const Instant now = worker_.loop().now();
    const bool hedge_won = &attempt != &first_;
    if (hedge_won) metrics().hedges_won->add();
    if (Attempt* const other = rival_of(attempt)) {
        const Ref<Endpoint> overtaken = other->endpoint();
        const Instant began = other->began();
        other->cancel(AttemptOutcome::kDiscarded, false);
        if (hedge_won) cluster_->overtaken(*overtaken, now - began, now);
    }
    request_->endpoint = attempt.endpoint();
    head_at_ = now;
    request_->upstream_time = now - attempt.began();
    if (route().hedge) policies().extra->latency.record(now, now - first_attempt_at_);
    request_->context.status = status;
    request_->body.release_copy();
}

void Call::begin_tunnel(Attempt& attempt, http::ResponseHead& head) {
    if (!request_->body.complete()) {  // its rest would be tunneled
        attempt.cancel(AttemptOutcome::kProtocolError, true);
        fail(Failure::kUpstreamProtocol, "the upstream switched protocols before the request had ended");
        return;
    }
    attempt.record_status(101);
    accept(attempt, 101);
    tunnel_ = true;
    // The client's first bytes arrive within on_head().
    request_->body.begin_tunnel();
    release_permit();  // tunnels do not hold permits
    sink().on_head(head);
}

// An application may acknowledge an upload first and read it afterwards. Returns true if the upload goes on.
bool Call::attempt_early_end(std::span<const http::Field> trailers) {
    if (!accepts_upload_) return false;
    // A sink that has buffered the whole body waits for on_end(), which brings no trailers any more.
    response_ended_ = sink().on_early_end(trailers) || (request_->body.complete() && trailers.empty());
    return response_ended_;
}

void Call::attempt_end(Attempt& attempt, std::span<const http::Field> trailers) {
    if (!expect(winner_ == &attempt, "only the accepted response reaches its end"))
        return fail(Failure::kInternal);
    if (grpc_status_due_) {
        const std::optional<grpc::Code> code = grpc::code_of(trailers);
        if (!code && speaks_grpc_) return attempt.fail_invalid_response(kNoGrpcStatus);
        if (!code) {  // not a gRPC server
            attempt.succeeded();
            return fail(Failure::kUpstreamProtocol, kNoGrpcStatus);
        }
        attempt.record_result(grpc::status_for(*code));
    }
    leave_worker();
    request_->body.drop();
    if (tunnel_) {
        // The upstream has closed its direction, which ends the whole tunnel.
        attempt.cancel(AttemptOutcome::kSuccess, false);
    } else {
        attempt.succeeded();
    }
    release_permit();
    sink().on_end(trailers);
}

policy::StreamKind Call::stream_kind() const {
    const Attempt* const attempt = running();
    if (attempt == nullptr || !attempt->head_sent()) return policy::StreamKind::kNone;
    return policy::stream_kind({.tunnel = tunnel_,
                                .event_stream = event_stream_,
                                .get = request_->head().method == http::Method::kGet,
                                .grpc = request_->context.grpc,
                                .request_complete = request_->body.complete(),
                                .response_begun = winner_ != nullptr,
                                .owns_key = request_->owns_key() || request_->forwards_key});
}

// After a complete response, an EventSource discards a partial event and reconnects (HTML, "Server-sent
// events"). After a broken response it may stay closed. Every other stream must look truncated.
void Call::end_stream() {
    if (tunnel_ || stream_kind() != policy::StreamKind::kSubscription) return fail(Failure::kStreamEnded);
    leave_worker();
    cancel(false);
    release_permit();
    sink().on_end({});
}

// Ends a call in which a caller could go on sending or receiving after a reload has removed that caller. A
// whole request that awaits its response continues, since a 403 would deny that the request was executed. So
// does a whole request with a key, whose outcome would become unknown.
bool Call::end_if_caller_removed(bool response_flows) {
    if (request_->configuration == worker_.snapshot()) [[likely]]
        return false;
    const bool is_batch = !request_->downstream;
    const bool keyed = request_->owns_key() || request_->forwards_key;
    const bool stream = response_flows || request_->context.grpc || request_->head().upgrade;
    if (is_batch || (request_->body.complete() && (keyed || !stream))) return false;
    const ListenerEntry* const listener =
        worker_.snapshot()->shared->listener(request_->listener->settings->name);
    if (listener == nullptr || !refuses_caller(*listener, request_->head(), request_->context.caller))
        return false;
    fail(Failure::kCallerNotAllowed);
    return true;
}

void Call::pause() {
    if (winner_ != nullptr && winner_->active()) winner_->pause_response();
}

void Call::resume() {
    if (winner_ != nullptr && winner_->active()) winner_->stream().resume_response();
}

}  // namespace outrider::proxy
