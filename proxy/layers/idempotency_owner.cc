// Follows a request that owns its idempotency key: buffers or streams the response, reports the outcome to
// the store, and goes on if the client leaves. idempotency_layer.h has the rules.
#include <algorithm>
#include <array>

#include "base/log.h"
#include "base/log_throttle.h"
#include "base/path_pattern.h"
#include "filters/content_copies.h"
#include "filters/idempotency/rules/not_executed.h"
#include "proxy/layers/idempotent_request.h"
#include "proxy/layers/stored_response.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

namespace {

// A response of unknown length that ends within this time is sent whole, after its record.
constexpr Duration kStreamAfter = std::chrono::milliseconds(100);

// A stream that has no client and cannot be stored gets this long to end by itself. Many ordinary responses
// have no length either, and the result of a gRPC call comes only with its end.
constexpr Duration kUnusedStreamGrace = std::chrono::seconds(1);

// Returns true if the next sidecar says that an attempt with this key may still be running. That sidecar
// guards the key, and only a retry can fetch its response.
bool in_flight_upstream(const Request& request, const http::ResponseHead& head) {
    if (!request.deduplicated) return false;
    return (head.status == 409 && proxy_asks_for_retry(head)) ||
           (head.status == 504 && head.find("Proxy-Status") != nullptr);
}

// Returns true if the application redirects to another spelling of the same path. The redirected request has
// the same key, and must find that key free.
bool redirects_to_other_spelling(const Request& request, const http::ResponseHead& head) {
    if (head.status != 301 && head.status != 302 && head.status != 307 && head.status != 308) return false;
    const std::string_view path = request.head().path();
    const std::string wanted = spelling_of_redirect(path, head.value_of("Location"));
    if (wanted == path) return false;
    const std::string_view of_route = request.context.route_spelling;

    // HTML forms get a 302 after their effect. So a 302 counts only if it adds or removes the
    // route's last slash.
    if (head.status == 302)
        return wanted == of_route && without_last_slash(wanted) == without_last_slash(path);

    // If the route matches both spellings as they are, only its `not_executed` decides.
    const config::MatchSettings& match = request.route->settings->match;
    return !of_route.empty() || !path_matches(match.path, match.path_prefix, wanted);
}

bool frees_key(const Request& request, const http::ResponseHead& head, std::optional<grpc::Code> code) {
    // In content mode the key covers the exact target, so a redirected request has another key.
    if (request.context.key->from_content) return head.status >= 400;
    return request.not_executed(head.status, head.find("Retry-After") != nullptr, code) ||
           redirects_to_other_spelling(request, head);
}

// Returns the report for a response that says "not executed". If an earlier attempt may have been executed,
// the outcome is unknown all the same.
idempotency::Report report_of_refusal(const Request& request) {
    if (request.other_attempt_sent) return idempotency::Aborted{};
    return idempotency::Released{};
}

// With on_unknown = "fence", the application must call outrider.mark() last in its transaction. This function
// counts and logs a call that came too `early`, or else a missing call.
void count_wrong_mark(const Request& request, WorkerContext& worker, bool early) {
    const RouteEntry& route = *request.route;
    const auto& counters = early ? route.idempotency->early_marks : route.idempotency->unmarked;
    counters[worker.index()]->add();
    static std::array<LogThrottle, 2> throttles;
    if (!throttles[early ? 1 : 0].allows(worker.loop().now())) return;
    log_warning(
        "route {}: request {} {} (docs/recipes/exactly-once.md)", route.settings->name,
        request.context.request_id,
        early ? "called outrider.mark() too early, before any write. Mark last, and never under autocommit"
              : "succeeded without a committed outrider.mark(). A handler that omits the mark or ignores its "
                "error may book twice");
}

}  // namespace

// ---- the owner's response ---------------------------------------------------------------------------------

void IdempotentRequest::on_head(http::ResponseHead& head) {
    status_ = head.status;
    changes_cookie_ = changes_cookie(head);
    if (request_->context.grpc) code_ = grpc::code_of(head);

    // A response that will not be stored is reported now, so that a stalled or unread body cannot
    // hold the key.
    if (in_flight_upstream(*request_, head)) {
        report_response(idempotency::Released{});
    } else if (frees_key(*request_, head, code_)) {
        report_response(report_of_refusal(*request_));
    }

    for (http::FieldRef& field : head.all())
        field.dropped |= field.id == http::FieldId::kTrailer;  // only gRPC trailers are recorded
    if (head.framing == http::Framing::kLength) {
        length_ = head.content_length;
        if (head.content_length <= settings().max_response.value) body_.reserve(head.content_length);
    }

    head_ = http::serialize_head(head);
    too_large_ = exceeds_max_response();

    // A response without a body is only its head, so the head waits for the record as a last byte would.
    if (code_ || has_no_body(*request_, head.status) || length_ == 0U) return;
    if (too_large_) {
        begin_streaming();
        return;
    }

    if (!length_ && has_sink()) loop().schedule(buffering_deadline_, kStreamAfter);
}

void IdempotentRequest::on_body(std::span<const std::string_view> slices, SliceLifetime) {
    std::size_t added_bytes = 0;
    for (const std::string_view slice : slices)
        added_bytes += slice.size();
    body_bytes_ += added_bytes;
    too_large_ = too_large_ || exceeds_max_response() || !request_->reserve_bytes(added_bytes);
    if (too_large_) {
        begin_streaming();
        request_->release_bytes(body_.size());
        std::string().swap(body_);  // frees the memory
    } else {
        for (const std::string_view slice : slices)
            body_.append(slice);
    }

    if (streaming_) stream_body(slices);
}

// Passes the head and the buffered bytes to the sink, unless the response already streams.
void IdempotentRequest::begin_streaming() {
    const bool head_passed = streaming_;
    streaming_ = true;
    if (!has_sink()) {
        limit_unused_stream();
        return;
    }

    if (head_passed) return;
    http::StoredHead stored;
    if (!stored.parse(head_, status_)) {
        fail_sink(unstorable_head());
        return;
    }

    stored.head().framing = length_ ? http::Framing::kLength : http::Framing::kUntilClose;
    stored.head().content_length = length_.value_or(0);
    client_has_head_ = !client_left();
    sink().on_head(stored.head());
    const std::string_view piece = body_;
    stream_body({&piece, 1});
}

// The last byte would end a response of known length, so that byte waits for the record.
void IdempotentRequest::stream_body(std::span<const std::string_view> slices) {
    for (const std::string_view slice : slices) {
        if (slice.empty()) continue;
        if (!length_) {
            sink().on_body({&slice, 1}, SliceLifetime::kReturn);
            continue;
        }
        const char before = withheld_byte_.value_or('\0');
        const std::string_view pieces[] = {{&before, withheld_byte_ ? 1U : 0U},
                                           slice.substr(0, slice.size() - 1)};
        withheld_byte_ = slice.back();
        sink().on_body(pieces, SliceLifetime::kReturn);
    }
}

void IdempotentRequest::send_last_byte() {
    if (!withheld_byte_) return;
    const char last = *withheld_byte_;
    withheld_byte_.reset();
    const std::string_view piece(&last, 1);
    sink().on_body({&piece, 1}, SliceLifetime::kReturn);
}

// The application has accepted an upload before its end. The client may wait for this response before it goes
// on. The record waits for on_end(), because the upload may still break off.
bool IdempotentRequest::on_early_end(std::span<const http::Field> trailers) {
    if (request_->body.complete()) return false;
    begin_streaming();
    send_last_byte();
    return sink().on_early_end(trailers);
}

void IdempotentRequest::on_end(std::span<const http::Field> trailers) {
    if (request_->context.grpc && !code_) {
        code_ = grpc::code_of(trailers);
        http::append_trailers(head_, trailers);
        too_large_ |= exceeds_max_response();
    }

    if (streaming_) {
        for (const http::Field& field : trailers)
            trailers_.push_back({request_->arena.copy(field.name), request_->arena.copy(field.value)});
    }

    if (!length_) body_.shrink_to_fit();  // stored for the key's window
    record_ = std::make_shared<const idempotency::StoredResponse>(
        idempotency::StoredResponse{std::move(head_), std::move(body_)});
    ended_ = true;
    if (stage_ == Stage::kOwner) report_response(report_at_end());
    finish_if_ready();
}

// The store learns of the failure first. The client gets its error after the report. Only a client that
// already has a part of the response is aborted at once.
void IdempotentRequest::on_failed(const Failed& failed) {
    failed_ = failed;
    ended_ = true;

    // An unsent upload may yet go to another leader, so the bytes that arrive during the report must be kept.
    if (!request_->body.complete()) release_inner();
    if (stage_ == Stage::kOwner)
        report(failed.may_have_executed ? idempotency::Report(idempotency::Aborted{})
                                        : idempotency::Released{});
    if (streaming_) {
        fail_sink(failed);
        return;
    }

    finish_if_ready();
}

// ---- the report -------------------------------------------------------------------------------------------

std::shared_ptr<const idempotency::StoredResponse> IdempotentRequest::response_to_store() const {
    if (!changes_cookie_) return record_;
    auto addressed = std::make_shared<idempotency::StoredResponse>(*record_);
    addressed->headers += filters::recipient_line(request_->context, client_left() && !client_has_head_);
    return addressed;
}

// Returns the report for a complete response whose head has not decided it.
idempotency::Report IdempotentRequest::report_at_end() const {
    // The code of a gRPC call may have come in the trailers.
    if (code_ && request_->not_executed(status_, /*retry_after=*/false, code_))
        return report_of_refusal(*request_);

    // A server's library sends these two codes while its handler may still be at work.
    if (code_ == grpc::Code::kDeadlineExceeded || code_ == grpc::Code::kCanceled)
        return idempotency::Aborted{};
    const int counted = code_ ? grpc::status_for(*code_) : status_;
    const bool rejected = idempotency::is_rejection(counted);

    // With on_unknown = "fence", the store would take the status 200 of a failed gRPC call for a success.
    // After a release, the application's outrider.mark() decides instead.
    if (!request_->claim.empty() && counted != status_ && !rejected) return idempotency::Released{};

    // Only a stored response names the guest who may get it. Without one, the key would refuse other guests.
    if (changes_cookie_ && too_large_) return idempotency::Released{};
    idempotency::Completion completion;
    if (settings().webhook()) {
        completion.response = status_only(status_);
    } else if (!too_large_) {
        completion.response = request_->route->idempotency->codec.encode(
            request_->context.key->digest, static_cast<std::uint16_t>(status_), response_to_store());
    }

    // A replay needs the status of the head. Otherwise report the HTTP status that the gRPC code maps to.
    completion.status = static_cast<std::uint16_t>(completion.response ? status_ : counted);
    completion.rejected = rejected && !request_->other_attempt_sent;
    return idempotency::Completed{std::move(completion)};
}

void IdempotentRequest::report_response(idempotency::Report result) {
    if (request_->late) request_->route->idempotency->late_responses[layer_.worker_.index()]->add();
    report(std::move(result));
}

void IdempotentRequest::report(idempotency::Report result) {
    stage_ = Stage::kReport;
    loop().cancel(unused_stream_timer_);
    request_->waits_for = WaitsFor::kStore;

    // No operator resolves the keys of content mode, so their outcome must not be unknown. A 2xx or 3xx
    // completes such a key even if its body breaks off, and anything else frees the key.
    if (request_->context.key->from_content && std::holds_alternative<idempotency::Aborted>(result)) {
        result = idempotency::Released{};
        if (status_ >= 200 && status_ < 400 && !changes_cookie_)
            result =
                idempotency::Completed{{.status = static_cast<std::uint16_t>(status_), .response = nullptr}};
    }

    store().settle(*this, request_->context.key->digest, owner_, std::move(result));
}

void IdempotentRequest::on_settled(idempotency::Settled settled, bool durable) {
    stage_ = Stage::kDone;
    request_->waits_for = WaitsFor::kResponseBody;
    if (!durable) request_->context.flags.set(filters::Flag::kStoreError);
    const bool early = settled == idempotency::Settled::kEarlyMark;
    if (early || settled == idempotency::Settled::kUnmarked)
        count_wrong_mark(*request_, layer_.worker_, early);
    if (!has_sink()) {
        end_without_client();
        return;
    }

    finish_if_ready();
}

// Sends what was withheld from the client, once the response has ended and the store has the report.
void IdempotentRequest::finish_if_ready() {
    if (!ended_ || stage_ != Stage::kDone || !has_sink()) return;
    if (failed_) {
        fail_sink(*failed_);
    } else if (streaming_) {
        send_last_byte();
        take_sink().on_end(trailers_);
    } else {
        http::StoredHead stored;
        if (!stored.parse(record_->headers, status_)) {
            fail_sink(unstorable_head());
            return;
        }
        deliver_stored(*this, stored, record_->body, has_no_body(*request_, status_));
    }
}

// ---- timeouts, and clients that leave ---------------------------------------------------------------------

// Returns true if the request ignores its timeout. As without a key, the default timeout cuts neither a
// stream nor an upload. An upload may then send bytes after attempt_end, which is safe only if no retry can
// take over its key.
bool IdempotentRequest::outlasts_timeout() const {
    if (request_->route->settings->timeout_given ||
        request_->context.time_left != request_->route->settings->timeout)
        return false;
    if (request_->body.complete()) return streaming_;
    return request_->sent &&
           request_->route->idempotency->policy.on_unknown == idempotency::OnUnknown::kReject;
}

void IdempotentRequest::expire() {
    if (request_->late || ended_ || outlasts_timeout()) return;
    if (inner_) {
        inner_->expire();
        return;
    }
    abandon_claim();
    fail_sink({.failure = Failure::kRouteTimeout, .may_have_executed = false});
}

void IdempotentRequest::on_overdue(const Failed& failed) {
    // The head has decided the report, so the rest of the response is of no use.
    if (stage_ != Stage::kOwner) {
        inner_.reset();
        on_failed(failed);
        return;
    }
    // The key stays in flight, so the store has nothing to record before the client gets its error.
    request_->late = true;
    continue_without_client();
    fail_sink(failed);
}

void IdempotentRequest::cancel() {
    if (stage_ == Stage::kBody || stage_ == Stage::kDone) {
        Relay::cancel();
        return;
    }

    // The operation continues without its client.
    request_->outlives_client = true;
    layer_.worker_.detached_requests().push_back(owner_link());
    if (stage_ != Stage::kOwner) {
        abandon_claim();
        return;
    }

    if (request_->body.complete()) {
        continue_without_client();
        return;
    }

    // The upload has broken off. An application may act on the part that it got.
    Relay::cancel();
    report(request_->sent ? idempotency::Report(idempotency::Aborted{}) : idempotency::Released{});
}

void IdempotentRequest::abandon_claim() {
    if (stage_ != Stage::kClaiming || claim_abandoned_) return;
    claim_abandoned_ = true;
    store().cancel_request(*this);
}

// Lets the owner go on until the request's timeout, or until attempt_end if the request is late.
void IdempotentRequest::continue_without_client() {
    cancel_response_timers();
    limit_unused_stream();
    inner_->read_enable();
    if (!request_->late) {
        if (const auto left = request_->time_left(now())) loop().schedule(request_deadline_, *left);
        return;
    }

    loop().schedule(attempt_deadline_, std::max(*request_->attempt_end - now(), Duration(0)));

    // The client's connection and the operator's metrics must not wait for a hung application.
    request_->stream_slot.reset();
    if (request_->client) request_->count();
}

// Schedules the close of a stream that has no client and exceeds max_response. A response with a
// length ends by itself, and a webhook's record needs no body. A full budget alone is no reason to
// interrupt the application.
void IdempotentRequest::limit_unused_stream() {
    if (stage_ != Stage::kOwner || !exceeds_max_response() || length_ || settings().webhook()) return;
    if (!unused_stream_timer_.scheduled()) loop().schedule(unused_stream_timer_, kUnusedStreamGrace);
}

// Reports the key as if the stream had ended. An unknown outcome would alert the operator for each client
// that leaves, and `reexecute` would run the request again.
void IdempotentRequest::close_unused_stream() {
    inner_.reset();
    // The close may roll a transaction back, so with on_unknown = "fence" the application's outrider.mark()
    // decides.
    if (!request_->claim.empty()) {
        report(idempotency::Aborted{});
        return;
    }
    report_response(report_at_end());
}

void IdempotentRequest::stop_waiting() {
    cancel_response_timers();
    request_body_.stop();
}

void IdempotentRequest::cancel_response_timers() {
    loop().cancel(buffering_deadline_);
    loop().cancel(request_deadline_);
    loop().cancel(attempt_deadline_);
}

void IdempotentRequest::on_buffering_deadline() {
    if (!ended_ && has_sink()) begin_streaming();
}

void IdempotentRequest::on_request_deadline() {
    if (!ended_ && stage_ == Stage::kOwner) inner_->expire();
}

void IdempotentRequest::on_attempt_deadline() {
    if (ended_ || stage_ != Stage::kOwner) return;
    inner_.reset();
    report(idempotency::Aborted{});
}

// The store has made its last callback, and nobody needs the rest of the response.
void IdempotentRequest::end_without_client() {
    Relay::cancel();
    // If the sink still holds the handle, the release of that handle frees this object instead.
    if (owner_link().in_list()) loop().defer_delete(*this);
}

}  // namespace outrider::proxy
