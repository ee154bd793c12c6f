// Moves a call's data during an attempt: the request goes upstream, and the response goes to the sink.
#include "base/bytes.h"
#include "base/expect.h"
#include "base/http/field_names.h"
#include "base/http/media_type.h"
#include "base/http/service_field.h"
#include "filters/limits/deadline.h"
#include "proxy/health/endpoint_id.h"
#include "proxy/request/call.h"
#include "proxy/request/classify.h"
#include "proxy/request/worker_context.h"
#include "proxy/snapshot/routing.h"

namespace outrider::proxy {

namespace {
// Space reserved for the headers that write_head() adds: the deadlines, TE, Outrider-Go-Ahead, the names of
// Outrider-Claim and Outrider-Service, and the headers from CallHooks::write_fields().
constexpr std::size_t kOwnFieldsMax = 512;

constexpr const char* kNoGrpcStatus = "the response to a gRPC call has no grpc-status";

// A Host header that is "localhost" or an IP address refers to this sidecar. A public server would not
// recognize that name, so authority_for() replaces it with the server's own name.
bool is_localhost_or_ip(std::string_view authority) {
    const std::string_view host = authority.substr(0, authority.find(':'));
    return host.starts_with('[') || host.find_first_not_of("0123456789.") == std::string_view::npos ||
           iequals(host, "localhost");
}

// Returns the Host header to send to `endpoint`.
std::string_view authority_for(const filters::Context& context, const EndpointAddress& endpoint) {
    if (!endpoint.public_authority.empty() && context.route->rewrite.host.empty() &&
        is_localhost_or_ip(context.authority))
        return endpoint.public_authority;
    if (!context.authority.empty()) return context.authority;
    return endpoint.address.is_unix() ? "localhost" : address_in(endpoint.id);
}

void note_host(const Request& request, int status) {
    const filters::Context& context = request.context;
    HostRefusal* const refusal =
        request.configuration->shared->clusters[request.route->clusters[context.choice]].host_refusal.get();
    if (refusal != nullptr && refusal->wants(status) && !is_localhost_or_ip(context.authority))
        refusal->record(context.authority, context.target.substr(0, context.target.find('?')), status);
}

// Returns true for a success that no sidecar has confirmed. Errors do not count, because a mesh's proxy sends
// them too, and so does a sidecar that cannot read a request. Neither does the go-ahead, nor any other
// informational response except 101.
bool is_foreign_success(const Request& request, const http::ResponseHead& head) {
    return (head.status == 101 || head.status >= 200) && !http::is_confirmed(head) &&
           effective_status(request, head) < 400;
}

}  // namespace

// ---- the request ------------------------------------------------------------------------------------------

void Call::attempt_ready() {
    // Connecting may have taken a long time, so check again that the request may be sent.
    if (const std::optional<Failure> why = why_forbidden()) {
        fail(*why);
        return;
    }

    if (end_if_caller_removed(/*response_flows=*/false)) return;
    if (!expect(request_->body.replayable(), "an attempt sends the body from its first byte")) {
        fail(Failure::kInternal);
        return;
    }

    request_->waits_for = WaitsFor::kResponseHead;
    attempt_.begin_sending();
    request_->sent = true;
    ++history_.delivered;
    const bool asks_go_ahead = keep_body_for_refusal();
    write_head(asks_go_ahead);

    RequestBody& body = request_->body;
    if (const std::string_view text = body.text(); !text.empty()) {
        if (text.size() > uv::TcpStream::kLargeRead && !body.reserve_retry_buffer(text.size())) {
            attempt_.stream().write_owned_body(body.take_text());
        } else {
            attempt_.stream().write_body({&text, 1}, /*stable=*/false);
            body.on_text_sent();
        }
        if (attempt_.stream().queued() == 0) attempt_drained();
    }

    if (body.complete()) {
        finish_request();
    } else {
        body.read_enable();
    }
}

// Keeps the body so that the request can be resent. The endpoint may turn out to be another service's
// sidecar, which rejects the request (base/http/service_field.h). Such a rejection can happen only on a new
// connection.
//
// Returns true if the body may be too large to keep. The attempt then sends only the start of the body, until
// the endpoint confirms with a 102 response (the "go-ahead") that it accepts the request.
bool Call::keep_body_for_refusal() {
    // The ForwardLayer handles the go-ahead for the requests that it forwards.
    if (body_is_buffered_ || request_->route->forwards) return false;
    RequestBody& body = request_->body;
    const bool may_be_refused = !attempt_.endpoint()->address.service.empty() && !attempt_.stream().reused();

    // If an earlier attempt left the body waiting for a go-ahead, this attempt must ask for one even on a
    // reused connection.
    if (!may_be_refused && !body.awaits_go_ahead()) return false;
    body.await_go_ahead();
    const http::RequestHead& head = request_->head();
    if (body.complete() ||
        (head.framing == http::Framing::kLength && head.content_length <= RequestBody::kBeforeGoAhead))
        return false;
    attempt_.await_go_ahead();
    return true;
}

// Frees the body's reservation in the BodyQueue once the upstream's socket has taken the bytes, so that the
// next large body can be read.
void Call::attempt_drained() {
    request_->end_body_reservation();
}

// The deadline headers tell the upstream when to end its whole response, so they are sent only if the request
// has a total time limit. Sending per_try_timeout or the default timeout instead would cut off a stream that
// is still making progress.
void Call::write_head(bool asks_go_ahead) {
    const EndpointAddress& address = attempt_.endpoint()->address;
    const std::string_view service = address.service;
    const std::string_view claim = request_->claim;
    const filters::Context& context = request_->context;

    const auto write_fields = [&](http::HeadWriter& out) {
        for (const http::Field& field : context.edits.added.all())
            out.field(field.name, field.value);
        if (hooks_) hooks_->write_fields(out);
        if (!claim.empty()) out.field(http::kClaimField, claim);
        // The receiver ignores this header unless it comes after every Via header.
        if (!service.empty()) out.field(http::kServiceField, service);
        if (asks_go_ahead) out.field(http::kGoAheadField, "?1");
        if (context.grpc) out.field("te", "trailers");
        if (!context.time_left) return;
        const Duration left = *request_->upstream_time_left(worker_.loop().now());
        if (context.grpc) out.field("grpc-timeout", grpc::timeout_text(left));
        out.text("Outrider-Deadline-Ms: ");
        out.number(filters::deadline_header_ms(left));
        out.text("\r\n");
    };
    const std::size_t fields_bytes_max =
        context.edits.added.bytes() + claim.size() + service.size() + kOwnFieldsMax;
    output().start_request(request_->head(), context.target, authority_for(context, address),
                           fields_bytes_max, write_fields);
}

// Returns the stream to write to. The write reaches the socket later, possibly after the leader's lease has
// expired, so give the stream a deadline to check just before the system call.
http::ClientStream& Call::output() {
    if (hooks_) attempt_.stream().send_before(hooks_->send_deadline());
    return attempt_.stream();
}

void Call::finish_request() {
    // A gRPC request has no trailers.
    output().finish(request_->context.grpc ? std::span<const http::Field>() : request_->body.trailers());
    attempt_.request_sent();
}

bool Call::cut_request() {
    if (!attempt_.in_flight() || responded() || history_.delivered != 1 || !attempt_.cut()) return false;
    request_->body.start_discarding();
    return true;
}

void Call::on_request_body(std::span<const std::string_view> slices) {
    if (request_->body.discarding() || abort_if_revoked()) return;
    if (response_ == Response::kTunnel) {
        if (attempt_.active()) output().write_body(slices, /*stable=*/true);
    } else if (attempt_.in_flight()) {
        output().write_body(slices, /*stable=*/true);
        request_->body.on_slices_sent(slices);
    } else {
        request_->body.append(slices);
        request_->body.read_disable();
    }
}

void Call::on_request_end() {
    if (request_->body.discarding() || abort_if_revoked()) return;
    if (response_ == Response::kTunnel) {
        if (attempt_.active()) attempt_.stream().finish({});
    } else if (attempt_.in_flight()) {
        finish_request();
    }
}

std::size_t Call::request_limit() const {
    // Read larger pieces only if the body is streamed without a retry buffer. A body that fits a retry buffer
    // is small.
    return attempt_.in_flight() && !request_->body.has_retry_buffer() ? attempt_.stream().request_capacity()
                                                                      : uv::TcpStream::kRead;
}

// Hooks must approve each write, so their requests are not spliced.
uv::TcpStream* Call::request_splice_sink() {
    return attempt_.in_flight() && !hooks_ ? attempt_.stream().splice_sink() : nullptr;
}

// ---- the response -----------------------------------------------------------------------------------------

void Call::attempt_head(http::ResponseHead& head) {
    if (abort_if_revoked()) return;
    if (attempt_.endpoint()->address.is_sidecar && is_foreign_success(*request_, head)) [[unlikely]] {
        reject_foreign_success();
        return;
    }

    if (head.status == 101) {
        begin_tunnel(head);
        return;
    }

    if (head.status < 200) {
        sink().on_informational(head);
        return;
    }

    note_host(*request_, head.status);
    if (hooks_) {
        if (const auto refusal = hooks_->on_head(head, *attempt_.endpoint())) {
            attempt_refused(*refusal);
            return;
        }
        // Check again: on_head() may just have learned from the response headers that the service has lost
        // writes, in which case this replica must stop leading.
        if (abort_if_revoked()) return;
    }

    if (!expect(!responded() && history_.delivered != 0, "a call accepts one response, to a sent request")) {
        fail(Failure::kInternal);
        return;
    }

    const int status = effective_status(*request_, head);
    attempt_.record_status(status);

    // Responses below 400 are never discarded, so the common case skips the retry decision.
    if ((head.status >= 400 || status >= 400) && discard_response(head)) return;
    accept(kind_of(head), head.status);

    // Pass the service's `Connection: close` on to the client's connection. Do so before the response headers
    // are written, so that they can announce the close.
    if (!head.keep_alive && attempt_.endpoint()->local && request_->downstream && !request_->late &&
        request_->body.complete())
        request_->downstream->on_application_close(head_at_);
    if (accepts_upload(head) && !request_->context.grpc) upload_ = Upload::kMayOutliveResponse;
    if (response_ == Response::kEventStream && end_if_caller_removed(/*response_flows=*/true)) return;
    if (awaits_grpc_status() && head.framing == http::Framing::kNone) return;  // attempt_end() fails the call
    sink().on_head(head);
}

// Only a safe request is resent. If a proxy on the way has merely removed the confirmation, the service has
// executed the request. The ForwardLayer makes its own decision, because it must wait for another leader.
void Call::reject_foreign_success() {
    cluster_->record_misdirection(*attempt_.endpoint(), http::kNotConfirmedReason);
    attempt_.cancel(AttemptOutcome::kMisdirected, /*failed=*/true);
    const bool is_resent = request_->is_read_only() && request_->retryable() &&
                           !request_->no_implicit_retry() && !request_->route->forwards;
    if (is_resent) {
        attempt_misdirected(http::kNotConfirmedReason);
    } else {
        fail(Failure::kUpstreamProtocol, http::kNotConfirmedReason);
    }
}

Call::Response Call::kind_of(const http::ResponseHead& head) const {
    if (request_->context.grpc && head.status == 200 && !grpc::code_of(head))
        return grpc::is_content_type(head.value_of(http::FieldId::kContentType)) ? Response::kGrpc
                                                                                 : Response::kNotGrpc;
    return http::is_event_stream(head) ? Response::kEventStream : Response::kPlain;
}

// Makes the attempt's response the call's response. The request cannot be retried after this.
void Call::accept(Response kind, int status) {
    response_ = kind;
    request_->waits_for = kind == Response::kPlain ? WaitsFor::kResponseBody : WaitsFor::kStream;
    request_->other_attempt_sent = history_.delivered > 1;
    head_at_ = worker_.loop().now();
    request_->upstream_time = head_at_ - attempt_.began();
    request_->context.status = status;
    request_->body.release_retry_buffer();
    request_->end_body_reservation();
}

void Call::begin_tunnel(http::ResponseHead& head) {
    // The rest of the request body would be mistaken for tunnel data.
    if (!request_->body.complete()) {
        attempt_.cancel(AttemptOutcome::kProtocolError, /*failed=*/true);
        fail(Failure::kUpstreamProtocol, "the upstream switched protocols before the request had ended");
        return;
    }

    attempt_.record_status(101);
    accept(Response::kTunnel, 101);
    upload_ = Upload::kMayOutliveResponse;

    // Switch the body to tunnel mode first, because on_head() delivers the client's first tunnel bytes.
    request_->body.begin_tunnel();
    sink().on_head(head);
}

// A service may respond to an upload first and read it afterward. Returns true if the upload continues.
bool Call::attempt_early_end(std::span<const http::Field> trailers) {
    if (upload_ == Upload::kEndsWithResponse) return false;
    // The sink may decline to end the response early. The upload can then continue only if the whole request
    // body has already arrived. In that case, the sink gets on_end() after the upload. That call carries no
    // trailers, so the response must not have any.
    const bool goes_on = sink().on_early_end(trailers) || (request_->body.complete() && trailers.empty());
    if (goes_on) upload_ = Upload::kOutlivesResponse;
    return goes_on;
}

void Call::attempt_end(std::span<const http::Field> trailers) {
    if (!expect(responded(), "only the accepted response reaches its end")) {
        fail(Failure::kInternal);
        return;
    }

    if (awaits_grpc_status()) {
        const std::optional<grpc::Code> code = grpc::code_of(trailers);
        if (!code && response_ == Response::kGrpc) {
            attempt_.fail_invalid_response(kNoGrpcStatus);
            return;
        }
        if (!code) {  // not a gRPC server
            attempt_.succeeded();
            fail(Failure::kUpstreamProtocol, kNoGrpcStatus);
            return;
        }
        attempt_.record_result(grpc::status_for(*code));
    }

    unregister();
    request_->body.start_discarding();
    if (response_ == Response::kTunnel) {
        attempt_.cancel(AttemptOutcome::kSuccess, /*failed=*/false);
    } else {
        attempt_.succeeded();
    }

    sink().on_end(trailers);
}

StreamKind Call::stream_kind() const {
    if (!attempt_.in_flight()) return StreamKind::kNone;
    return proxy::stream_kind({.tunnel = response_ == Response::kTunnel,
                               .event_stream = response_ == Response::kEventStream,
                               .is_get = request_->head().method == http::Method::kGet,
                               .grpc = request_->context.grpc,
                               .request_complete = request_->body.complete(),
                               .response_begun = responded(),
                               .runs_to_completion = request_->runs_to_completion()});
}

// Ends the event stream of a GET as if its response were complete. A browser's EventSource then discards any
// partial event and reconnects (HTML, "Server-sent events"), whereas after a broken response it may stay
// closed. Every other stream is failed, so that its client can tell that it was truncated.
void Call::end_stream() {
    if (response_ == Response::kTunnel || stream_kind() != StreamKind::kSubscription) {
        fail(Failure::kStreamEnded);
        return;
    }
    unregister();
    stop_work(/*failed=*/false);
    sink().on_end({});
}

// If a reload has removed the client from the route's `callers`, fails that client's upload or stream and
// returns true. `response_flows` is true once the response has begun.
//
// Two kinds of complete request are allowed to continue. One is a request that is waiting for its response,
// because a 403 would wrongly suggest that it was not executed. The other is a request for which
// runs_to_completion() is true.
bool Call::end_if_caller_removed(bool response_flows) {
    if (request_->configuration == worker_.snapshot()) [[likely]]
        return false;
    const bool stream = response_flows || request_->context.grpc || request_->head().upgrade;
    const bool continues = request_->body.complete() && (request_->runs_to_completion() || !stream);
    if (request_->is_batch || continues) return false;

    const ListenerEntry* const listener =
        worker_.snapshot()->shared->listener(request_->listener->settings->name);
    if (listener == nullptr || !refuses_caller(*listener, request_->head(), request_->context.caller))
        return false;
    fail(Failure::kCallerNotAllowed);
    return true;
}

void Call::read_disable() {
    if (responded() && attempt_.active()) attempt_.stream().read_disable_response();
}

void Call::read_enable() {
    if (responded() && attempt_.active()) attempt_.stream().read_enable_response();
}

}  // namespace outrider::proxy
