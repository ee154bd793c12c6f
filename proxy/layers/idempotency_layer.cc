#include "proxy/layers/idempotency_layer.h"

#include <algorithm>
#include <array>

#include "base/bytes.h"
#include "base/check.h"
#include "base/debug_log.h"
#include "base/log.h"
#include "base/log_throttle.h"
#include "base/member_timer.h"
#include "base/overloaded.h"
#include "base/path_pattern.h"
#include "filters/content_copies.h"
#include "filters/idempotency/rules/not_executed.h"
#include "filters/request_identity.h"
#include "proxy/layers/relay.h"
#include "proxy/layers/stored_response.h"
#include "proxy/layers/whole_body.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

using filters::KeyOutcome;

namespace {

constexpr Duration kConflictRetryAfter = std::chrono::seconds(1);
// A full store gets room when its oldest key expires, which may take a day. An operator can make room sooner.
constexpr Duration kFullRetryAfterMax = std::chrono::minutes(1);

// A response of unknown length that ends within this time is sent whole, after its record.
constexpr Duration kStreamAfter = std::chrono::milliseconds(100);

// A stream that nobody can use gets this long to end by itself. Many ordinary responses have no length
// either, and the result of a gRPC call comes only with its end.
constexpr Duration kUnusedStreamGrace = std::chrono::seconds(1);

// A field that a filter has removed counts too: the fingerprint covers what the client sent.
std::optional<std::string_view> sent_content_type(const http::RequestHead& head) {
    for (const http::FieldRef& field : head.all()) {
        if (field.id == http::FieldId::kContentType) return head.value(field);
    }
    return std::nullopt;
}

std::size_t whole_body_max(const filters::Context& context) {
    return idempotency::whole_body_max(sent_content_type(*context.request).value_or(""),
                                       context.keys()->max_request.value);
}

// `body` is the whole body, or the start of an upload. A `spelling` that is not empty replaces the path.
idempotency::Digest fingerprint_of(const filters::Context& context, std::string_view spelling,
                                   std::string_view range_key, std::string_view body) {
    if (context.keys()->webhook() || context.key->from_content) return idempotency::delivery_fingerprint();
    const http::RequestHead& head = *context.request;
    const std::optional<std::string_view> content_type = sent_content_type(head);
    std::string_view target = head.path_and_query();
    if (!spelling.empty()) target = context.arena->join({spelling, target.substr(head.path().size())});
    // No target has a line break.
    if (!range_key.empty()) target = context.arena->join({target, "\n", range_key});
    if (body.size() <= whole_body_max(context))
        return idempotency::request_fingerprint(head.method_text(), target, content_type, body);
    const std::uint64_t length = head.framing == http::Framing::kLength ? head.content_length : 0;
    return idempotency::upload_fingerprint(head.method_text(), target, content_type,
                                           {body, length, context.keys()->max_request.value});
}

// Outrider checks no signature, so the replay of a delivery must show nothing but the status.
std::shared_ptr<const idempotency::StoredResponse> status_only(int status) {
    return std::make_shared<const idempotency::StoredResponse>(
        idempotency::StoredResponse{std::string(http::reason_phrase(status)) + "\r\n", {}});
}

std::string_view claim_text(const idempotency::ClaimResult& result) {
    return std::visit(
        Overloaded{
            [](const idempotency::Forward&) { return "claimed; this request executes"; },
            [](const idempotency::Replay&) { return "completed earlier; replaying the response"; },
            [](const idempotency::Wait&) { return "in flight; waiting"; },
            [](const idempotency::Conflict&) { return "in flight, or completed without a stored response"; },
            [](const idempotency::Mismatch&) { return "used for another request"; },
            [](const idempotency::OutcomeUnknown&) { return "the first request's outcome is unknown"; },
            [](const idempotency::OtherCredentials&) { return "used with other credentials"; },
            [](const idempotency::StoreFull&) { return "the store is full"; },
            [](const idempotency::StoreFailed&) { return "the store failed"; },
        },
        result);
}

std::string done_detail(std::uint16_t status) {
    const std::string what =
        status == 0 ? "took effect, but its response was lost"
                    : "completed with status " + std::to_string(status) +
                          ", or began a stream that was closed after its client had left. Its response was "
                          "not stored: it was too large, or the store had no room for it";
    return "The first request with this key " + what + ". Look the operation up; do not use a new key.";
}

// The sender of a copy knows nothing of keys.
const char* refused_copy_detail(Failure failure) {
    if (failure == Failure::kKeyDone)
        return "This request was already sent and carried out, but its result cannot be shown again.";
    return "This request was already sent, and may still be carried out. Wait a moment, and check the result "
           "before you send the request again.";
}

// True if the next sidecar has responded in place of an attempt that may still go on. That sidecar guards the
// key, and only a retry can fetch the response from there.
bool in_flight_upstream(const Request& request, const http::ResponseHead& head) {
    if (!request.deduplicated) return false;
    return (head.status == 409 && proxy_asks_for_retry(head)) ||
           (head.status == 504 && head.find("Proxy-Status") != nullptr);
}

// True if the application asks for the same request in another spelling, which must find the key free.
bool redirects_to_other_spelling(const Request& request, const http::ResponseHead& head) {
    if (head.status != 301 && head.status != 302 && head.status != 307 && head.status != 308) return false;
    const std::string_view path = request.head().path();
    const std::string wanted = spelling_of_redirect(path, head.value_of("Location"));
    if (wanted == path) return false;
    const std::string_view of_route = request.context.route_spelling;
    // HTML forms get a 302 after their effect. So a 302 counts only if it adds or removes the route's last
    // slash.
    if (head.status == 302)
        return wanted == of_route && without_last_slash(wanted) == without_last_slash(path);
    // If the route matches both spellings as they are, only its `not_executed` decides.
    const config::MatchSettings& match = request.route->settings->match;
    return !of_route.empty() || !path_matches(match.path, match.path_prefix, wanted);
}

bool frees_key(const Request& request, const http::ResponseHead& head, std::optional<grpc::Code> code) {
    // The key of a content has its exact target, so no redirect to another spelling meets that key.
    if (request.context.key->from_content) return head.status >= 400;
    return request.not_executed(head.status, head.find("Retry-After") != nullptr, code) ||
           redirects_to_other_spelling(request, head);
}

// A response that says "not executed" says nothing about another attempt, and a replay would hide that
// attempt.
idempotency::Report report_of_refusal(const Request& request) {
    if (request.other_attempt_sent) return idempotency::Aborted{};
    return idempotency::Released{};
}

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

// Represents one request with a key. If it is cancelled while the store needs it, the worker's list of
// detached requests owns it until the store's last callback.
class IdempotencyLayer::IdempotentRequest final : public Relay,
                                                  private WholeBody::Owner,
                                                  private idempotency::Claimant {
  public:
    IdempotentRequest(IdempotencyLayer& layer, const Ref<Request>& request, ResponseSink& sink)
        : Relay(request, sink),
          layer_(layer),
          request_body_(*this, request, sink, whole_body_max(request->context)) {}

    void start() override { request_body_.collect(); }
    void read_disable() override {
        // A slow client must not hold the key of a response that is buffered anyway.
        if (has_sink() && !ended_ && (too_large_ || status_ == 0)) Relay::read_disable();
    }
    void expire() override;

  private:
    enum class Stage : std::uint8_t {
        kBody,      // receiving the request body
        kClaiming,  // awaiting the claim result
        kOwner,     // forwarding; must report the outcome
        kReport,    // the store records the report
        kDone,      // finished with the store
    };

    const config::IdempotencySettings& settings() const { return *request_->route->settings->idempotency; }
    idempotency::StoreClient& store() const { return *layer_.store_; }
    Instant now() const { return loop().now(); }

    // The claim.
    void on_whole_body() override { claim(); }
    void on_body_refused(bool too_large) override;
    void claim();
    void on_claim_result(const idempotency::ClaimResult& result) override;
    void forward(const idempotency::Forward& allowed);
    void decode_and_replay(const idempotency::Replay& stored);
    void replay_response(const idempotency::Replay& replay);
    void on_mismatch();
    void on_conflict(const idempotency::Conflict& conflict);
    void on_unknown(const idempotency::OutcomeUnknown& unknown);
    void on_store_error(Failure failure, std::optional<Duration> retry_after);
    void refuse(KeyOutcome outcome, Failure failure, std::string detail = {},
                std::optional<Duration> retry_after = {});
    void fail_sink(const Failed& failed) { take_sink().on_failed(failed); }
    void forward_unprotected();

    // Requests that are their own key.
    bool changes_cookie(const http::ResponseHead& head) const {
        return request_->context.key->from_content &&
               filters::changes_cookie(request_->context, settings().cookies, head);
    }
    bool client_left() const { return !has_sink() || request_->client || request_->client_ended; }
    void overtake_own_person() {
        store().overtake(request_->context.key->person, [](bool) {});
    }
    void execute_copy();
    std::shared_ptr<const idempotency::StoredResponse> response_to_store() const;

    // The owner's response.
    void on_progress(Progress) override {}
    bool on_early_end(std::span<const http::Field> trailers) override;
    void on_head(http::ResponseHead& head) override;
    void on_body(std::span<const std::string_view> slices, SliceLifetime valid) override;
    void on_end(std::span<const http::Field> trailers) override;
    void on_failed(const Failed& failed) override;
    bool blocked() const override { return too_large_ && sink().blocked(); }
    std::size_t response_limit() const override { return uv::TcpStream::kRead; }
    bool exceeds_max_response() const { return head_.size() + body_bytes_ > settings().max_response.value; }
    void begin_streaming();
    void stream_body(std::span<const std::string_view> slices);
    void send_last_byte();

    // The report.
    idempotency::Report report_at_end() const;
    void report_response(idempotency::Report result);
    void report(idempotency::Report result);
    void on_settled(idempotency::Settled settled, bool durable) override;
    void finish_if_ready();

    // Timeouts, and clients that leave.
    bool outlasts_timeout() const;
    void on_overdue(const Failed& failed) override;
    void cancel() override;
    void stop_waiting() override;
    void cancel_response_timers();
    void abandon_claim();
    void continue_without_client();
    void limit_unused_stream();
    void close_unused_stream();
    void on_buffering_deadline();
    void on_request_deadline();
    void on_attempt_deadline();
    void end_without_client();

    IdempotencyLayer& layer_;
    WholeBody request_body_;
    Stage stage_ = Stage::kBody;
    idempotency::Owner owner_;
    bool claim_abandoned_ = false;
    // A retry may spell the path in another way, so the fingerprint has the route's spelling.
    std::string_view spelling_ = request_->context.route_spelling;
    MemberTimer<&IdempotentRequest::on_buffering_deadline> buffering_deadline_{*this};
    MemberTimer<&IdempotentRequest::on_request_deadline> request_deadline_{*this};
    MemberTimer<&IdempotentRequest::on_attempt_deadline> attempt_deadline_{*this};
    MemberTimer<&IdempotentRequest::close_unused_stream> unused_stream_timer_{*this};  // runs only in kOwner

    // These hold the response until it has ended and the store has the report.
    int status_ = 0;
    std::optional<grpc::Code> code_;       // of a gRPC call
    std::optional<std::uint64_t> length_;  // Content-Length, if known
    std::string head_;                     // http::serialize_head()
    std::string body_;
    std::shared_ptr<const idempotency::StoredResponse> record_;  // head and body, once complete
    // True if the response exceeds max_response or the budget, so that it is not recorded.
    bool too_large_ = false;
    std::uint64_t body_bytes_ = 0;  // received so far
    bool changes_cookie_ = false;
    // True once the head is passed on. The body follows as it comes, except for the last byte of a known
    // length.
    bool streaming_ = false;
    bool client_has_head_ = false;       // before the report
    std::optional<char> withheld_byte_;  // the withheld byte
    // The trailers of a streamed response live in the request's arena.
    std::vector<http::Field> trailers_;
    bool ended_ = false;            // completely, or with failed_
    std::optional<Failed> failed_;  // replaces the response
};

ResponseHandle IdempotencyLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    if (!request->context.key) return next_->handle(request, sink);
    return ResponseHandle(new IdempotentRequest(*this, request, sink));
}

// ---- the claim --------------------------------------------------------------------------------------------

void IdempotencyLayer::IdempotentRequest::claim() {
    const filters::RequestIdentity identity = filters::identity_of(request_->context);
    stage_ = Stage::kClaiming;
    request_->claims_key = true;
    request_->waits_for = WaitsFor::kKey;
    const filters::IdempotencyKey& key = *request_->context.key;
    const idempotency::Digest fingerprint =
        fingerprint_of(request_->context, spelling_, identity.range_key, request_->body.text());
    idempotency::KeyedRequest keyed{
        .key = key.digest,
        .fingerprint = fingerprint,
        .operation = idempotency::operation_digest(key.shared, fingerprint, identity.partition_key),
        .shared_key = key.shared,
        .label = {request_->route->settings->name, std::string(key.text),
                  std::string(request_->context.request_id)}};
    if (debug_log_enabled()) {
        log_debug("request {}: idempotency key: waits for the store, and for a duplicate in flight",
                  request_->context.request_id);
    }
    const RouteIdempotency& route = *request_->route->idempotency;
    if (!key.from_content) {
        store().arrive(*this, keyed, route.policy, now());
        return;
    }
    keyed.person = key.person;
    keyed.label.key = key.person.hex();
    idempotency::IdempotencyPolicy policy = route.content_policy;
    policy.stale_after =
        key.cookie_changed ? Duration(0) : route.store->missed_writes.time_since(key.person, now());
    store().arrive(*this, keyed, policy, now());
}

// The stored response may be another guest's. This request replaces it, and so can have copies of its own. It
// tries that only once, because many guests would otherwise be served one after the other.
void IdempotencyLayer::IdempotentRequest::execute_copy() {
    if (request_->context.key->cookie_changed) {
        forward_unprotected();
        return;
    }
    request_->context.key->cookie_changed = true;
    claim();
}

void IdempotencyLayer::IdempotentRequest::on_body_refused(bool too_large) {
    // The rest of an upload waits in its connection until the key is claimed.
    if (too_large) {
        claim();
        return;
    }
    refuse(KeyOutcome::kStoreError, Failure::kKeyBodiesHeld);
}

void IdempotencyLayer::IdempotentRequest::on_claim_result(const idempotency::ClaimResult& result) {
    stage_ = Stage::kDone;
    if (debug_log_enabled())
        log_debug("request {}: idempotency key: {}", request_->context.request_id, claim_text(result));
    if (!has_sink()) {
        const auto* const unused = std::get_if<idempotency::Forward>(&result);
        if (unused == nullptr) {
            end_without_client();
            return;
        }
        owner_ = unused->owner;
        report(idempotency::Released{});
        return;
    }
    std::visit(Overloaded{
                   [&](const idempotency::Forward& allowed) { forward(allowed); },
                   [&](const idempotency::Replay& replay) { decode_and_replay(replay); },
                   [&](const idempotency::Conflict& conflict) { on_conflict(conflict); },
                   [&](const idempotency::Mismatch&) { on_mismatch(); },
                   [&](const idempotency::OtherCredentials&) {
                       refuse(KeyOutcome::kOtherCredentials, Failure::kKeyOtherCredentials);
                   },
                   [&](const idempotency::OutcomeUnknown& unknown) { on_unknown(unknown); },
                   [&](const idempotency::StoreFull& full) {
                       on_store_error(Failure::kKeyStoreFull,
                                      std::min(full.room_at - now(), kFullRetryAfterMax));
                   },
                   [&](const idempotency::StoreFailed&) {
                       on_store_error(Failure::kKeyStoreFailed, kConflictRetryAfter);
                   },
                   [&](const idempotency::Wait&) {
                       require(false, "the store must queue duplicates and never return Wait");
                   },
               },
               result);
}

void IdempotencyLayer::IdempotentRequest::forward(const idempotency::Forward& allowed) {
    stage_ = Stage::kOwner;
    owner_ = allowed.owner;
    request_->context.key_outcome = KeyOutcome::kFirst;
    request_->no_implicit_retry = true;
    request_->claim = request_->arena.copy(allowed.fence);
    request_->attempt_end = allowed.attempt_end;
    request_->continues_after_timeout = true;
    request_->response_is_recorded = true;
    request_->runs_to_completion = true;
    start_inner(*layer_.next_);
}

void IdempotencyLayer::IdempotentRequest::decode_and_replay(const idempotency::Replay& stored) {
    const RouteEntry& route = *request_->route;
    const auto plain =
        route.idempotency->codec.decode(request_->context.key->digest, stored.status, stored.response);
    if (plain) {
        replay_response({.status = stored.status, .response = *plain});
        return;
    }
    route.idempotency->store_metrics[layer_.worker_.index()].errors->add();
    route.idempotency->unreadable.record(
        route.settings->name,
        fmt::format("{} (request {})", plain.error().message, request_->context.request_id), loop().wall());
    if (request_->context.key->from_content) {
        forward_unprotected();
        return;
    }
    refuse(KeyOutcome::kConflict, Failure::kKeyDone,
           "The first request with this key completed, but its stored response cannot be read. Look the "
           "operation up; do not use a new key.");
}

void IdempotencyLayer::IdempotentRequest::replay_response(const idempotency::Replay& replay) {
    http::StoredHead stored;
    if (!stored.parse(replay.response->headers, replay.status)) {
        on_conflict({idempotency::ConflictReason::kDoneNotReplayable, replay.status});
        return;
    }
    if (changes_cookie(stored.head())) {
        if (!filters::take_recipient(request_->context, stored.head(), waited)) {
            execute_copy();
            return;
        }
        // This guest now has the new cookie, so a later request with the old cookie is no copy.
        if (!client_left()) overtake_own_person();
    }
    request_->context.key_outcome = waited ? KeyOutcome::kWaited : KeyOutcome::kReplayed;
    request_->context.flags.set(filters::Flag::kReplayed);
    request_->context.response_fields.add("Idempotent-Replayed", "true");
    // SDKs retry these statuses, but each retry would get the same replay.
    const bool futile = replay.status >= 500 || replay.status == 409;
    if (futile) request_->context.response_fields.add("X-Should-Retry", "false");
    for (http::FieldRef& field : stored.head().all()) {
        const std::string_view name = stored.head().name(field);
        field.dropped |= iequals(name, "Idempotent-Replayed") || (futile && iequals(name, "X-Should-Retry"));
    }
    deliver_stored(*this, stored, replay.response->body, has_no_body(*request_, replay.status));
}

void IdempotencyLayer::IdempotentRequest::on_mismatch() {
    if (spelling_.empty()) {
        refuse(KeyOutcome::kMismatch, Failure::kKeyReused);
        return;
    }
    // Before a reload gave the path this route, a wider route may have stored the path as it came.
    spelling_ = {};
    claim();
}

void IdempotencyLayer::IdempotentRequest::on_conflict(const idempotency::Conflict& conflict) {
    const bool done = conflict.why == idempotency::ConflictReason::kDoneNotReplayable;
    if (settings().webhook()) {
        if (!done) {
            refuse(KeyOutcome::kConflict, Failure::kKeyDeliveryOpen, {}, kConflictRetryAfter);
            return;
        }
        // A sender repeats its delivery until it gets a 2xx. A key that an operator has resolved has no
        // status.
        const std::uint16_t status = conflict.status / 100 == 2 ? conflict.status : 200;
        replay_response({status, status_only(status)});
        return;
    }
    if (done) {
        refuse(KeyOutcome::kConflict, Failure::kKeyDone, done_detail(conflict.status));
        return;
    }
    const bool timed_out = conflict.why == idempotency::ConflictReason::kWaitedTooLong;
    refuse(KeyOutcome::kConflict, timed_out ? Failure::kKeyWaitedTooLong : Failure::kKeyInFlight, {},
           kConflictRetryAfter);
}

void IdempotencyLayer::IdempotentRequest::on_unknown(const idempotency::OutcomeUnknown& unknown) {
    if (settings().webhook()) {
        refuse(KeyOutcome::kUnknown, Failure::kKeyDeliveryOpen, {}, unknown.until - now());
        return;
    }
    // The first copy's sidecar was lost, and the application may be at work until the key expires.
    if (request_->context.key->from_content) {
        refuse(KeyOutcome::kUnknown, Failure::kKeyInFlight, {}, unknown.until - now());
        return;
    }
    const bool aborted = unknown.why == idempotency::UnknownReason::kAborted;
    refuse(KeyOutcome::kUnknown, aborted ? Failure::kKeyUnknownAborted : Failure::kKeyUnknownLost);
}

// on_store_error decides whether a client's key is refused, or is forwarded without protection.
void IdempotencyLayer::IdempotentRequest::on_store_error(Failure failure,
                                                         std::optional<Duration> retry_after) {
    if (request_->context.key->from_content) {
        // The failed claim has overtaken nothing.
        request_->route->idempotency->store->missed_writes.add(request_->context.key->person, now());
        overtake_own_person();
    } else if (settings().on_store_error == config::OnStoreError::kReject) {
        refuse(KeyOutcome::kStoreError, failure, {}, retry_after);
        return;
    }
    request_->context.flags.set(filters::Flag::kStoreError);
    forward_unprotected();
}

void IdempotencyLayer::IdempotentRequest::forward_unprotected() {
    request_->context.key_outcome = KeyOutcome::kUnprotected;
    inner_ = layer_.next_->handle(request_, sink());
    inner_->start();
}

void IdempotencyLayer::IdempotentRequest::refuse(KeyOutcome outcome, Failure failure, std::string detail,
                                                 std::optional<Duration> retry_after) {
    stage_ = Stage::kDone;
    request_->context.key_outcome = outcome;
    if (request_->context.key->from_content && filters::is_stopped_repeat(outcome))
        detail = refused_copy_detail(failure);
    fail_sink({.failure = failure,
               .detail = std::move(detail),
               .retry_after = retry_after,
               .may_have_executed = false});
}

// ---- the owner's response ---------------------------------------------------------------------------------

void IdempotencyLayer::IdempotentRequest::on_head(http::ResponseHead& head) {
    status_ = head.status;
    changes_cookie_ = changes_cookie(head);
    if (request_->context.grpc) code_ = grpc::code_of(head);
    // A body that stalls, breaks off or is not read must not hold a key that will not store it.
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

void IdempotencyLayer::IdempotentRequest::on_body(std::span<const std::string_view> slices, SliceLifetime) {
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

// Passes on the head and the buffered bytes, unless that has happened.
void IdempotencyLayer::IdempotentRequest::begin_streaming() {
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
void IdempotencyLayer::IdempotentRequest::stream_body(std::span<const std::string_view> slices) {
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

void IdempotencyLayer::IdempotentRequest::send_last_byte() {
    if (!withheld_byte_) return;
    const char last = *withheld_byte_;
    withheld_byte_.reset();
    const std::string_view piece(&last, 1);
    sink().on_body({&piece, 1}, SliceLifetime::kReturn);
}

// The application has accepted an upload before its end. The client may wait for this response before it goes
// on. The record waits for on_end(), because the upload may still break off.
bool IdempotencyLayer::IdempotentRequest::on_early_end(std::span<const http::Field> trailers) {
    if (request_->body.complete()) return false;
    begin_streaming();
    send_last_byte();
    return sink().on_early_end(trailers);
}

void IdempotencyLayer::IdempotentRequest::on_end(std::span<const http::Field> trailers) {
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

// The store learns of the failure first. Only a client that already has a part of the response is aborted at
// once.
void IdempotencyLayer::IdempotentRequest::on_failed(const Failed& failed) {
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

std::shared_ptr<const idempotency::StoredResponse> IdempotencyLayer::IdempotentRequest::response_to_store()
    const {
    if (!changes_cookie_) return record_;
    auto addressed = std::make_shared<idempotency::StoredResponse>(*record_);
    addressed->headers += filters::recipient_line(request_->context, client_left() && !client_has_head_);
    return addressed;
}

// Returns the report for a complete response whose head has not decided it.
idempotency::Report IdempotencyLayer::IdempotentRequest::report_at_end() const {
    // The code of a gRPC call may have come in the trailers.
    if (code_ && request_->not_executed(status_, /*retry_after=*/false, code_))
        return report_of_refusal(*request_);
    // A server's library sends these two codes while its handler may still be at work.
    if (code_ == grpc::Code::kDeadlineExceeded || code_ == grpc::Code::kCanceled)
        return idempotency::Aborted{};
    const int counted = code_ ? grpc::status_for(*code_) : status_;
    const bool rejected = idempotency::is_rejection(counted);
    // With a fence, the store would take a failed gRPC call's 200 for a success. After a release the
    // application's mark decides.
    if (!request_->claim.empty() && counted != status_ && !rejected) return idempotency::Released{};
    // A key without its response names no recipient, and would refuse other guests.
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

void IdempotencyLayer::IdempotentRequest::report_response(idempotency::Report result) {
    if (request_->late) request_->route->idempotency->late_responses[layer_.worker_.index()]->add();
    report(std::move(result));
}

void IdempotencyLayer::IdempotentRequest::report(idempotency::Report result) {
    stage_ = Stage::kReport;
    loop().cancel(unused_stream_timer_);
    request_->waits_for = WaitsFor::kStore;
    // Only a 2xx or 3xx keeps the key of a content, even if its body breaks off. No operator resolves such
    // keys.
    if (request_->context.key->from_content && std::holds_alternative<idempotency::Aborted>(result)) {
        result = idempotency::Released{};
        if (status_ >= 200 && status_ < 400 && !changes_cookie_)
            result =
                idempotency::Completed{{.status = static_cast<std::uint16_t>(status_), .response = nullptr}};
    }
    store().settle(*this, request_->context.key->digest, owner_, std::move(result));
}

void IdempotencyLayer::IdempotentRequest::on_settled(idempotency::Settled settled, bool durable) {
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
void IdempotencyLayer::IdempotentRequest::finish_if_ready() {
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

// As without a key, the default timeout cuts neither a stream nor an upload. But an upload sends bytes after
// attempt_end only where no retry can then take its key.
bool IdempotencyLayer::IdempotentRequest::outlasts_timeout() const {
    if (request_->route->settings->timeout_given ||
        request_->context.time_left != request_->route->settings->timeout)
        return false;
    if (request_->body.complete()) return streaming_;
    return request_->sent &&
           request_->route->idempotency->policy.on_unknown == idempotency::OnUnknown::kReject;
}

void IdempotencyLayer::IdempotentRequest::expire() {
    if (request_->late || ended_ || outlasts_timeout()) return;
    if (inner_) {
        inner_->expire();
        return;
    }
    abandon_claim();
    fail_sink({.failure = Failure::kRouteTimeout, .may_have_executed = false});
}

void IdempotencyLayer::IdempotentRequest::on_overdue(const Failed& failed) {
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

void IdempotencyLayer::IdempotentRequest::cancel() {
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

void IdempotencyLayer::IdempotentRequest::abandon_claim() {
    if (stage_ != Stage::kClaiming || claim_abandoned_) return;
    claim_abandoned_ = true;
    store().cancel_request(*this);
}

// Sets the timer for the request's timeout, or for attempt_end if the request is late.
void IdempotencyLayer::IdempotentRequest::continue_without_client() {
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

// The client has gone. A response with a length ends by itself, and a webhook's record needs no body. A full
// budget is no reason to interrupt the application.
void IdempotencyLayer::IdempotentRequest::limit_unused_stream() {
    if (stage_ != Stage::kOwner || !exceeds_max_response() || length_ || settings().webhook()) return;
    if (!unused_stream_timer_.scheduled()) loop().schedule(unused_stream_timer_, kUnusedStreamGrace);
}

// The key is done, as it would be at the stream's end. An unknown key would call the operator for each client
// that leaves, and `reexecute` would run the request again.
void IdempotencyLayer::IdempotentRequest::close_unused_stream() {
    inner_.reset();
    // The close may roll a transaction back, so with a fence the application's mark decides.
    if (!request_->claim.empty()) {
        report(idempotency::Aborted{});
        return;
    }
    report_response(report_at_end());
}

void IdempotencyLayer::IdempotentRequest::stop_waiting() {
    cancel_response_timers();
    request_body_.stop();
}

void IdempotencyLayer::IdempotentRequest::cancel_response_timers() {
    loop().cancel(buffering_deadline_);
    loop().cancel(request_deadline_);
    loop().cancel(attempt_deadline_);
}

void IdempotencyLayer::IdempotentRequest::on_buffering_deadline() {
    if (!ended_ && has_sink()) begin_streaming();
}

void IdempotencyLayer::IdempotentRequest::on_request_deadline() {
    if (!ended_ && stage_ == Stage::kOwner) inner_->expire();
}

void IdempotencyLayer::IdempotentRequest::on_attempt_deadline() {
    if (ended_ || stage_ != Stage::kOwner) return;
    inner_.reset();
    report(idempotency::Aborted{});
}

// The store has made its last callback, and nobody needs the rest of the response.
void IdempotencyLayer::IdempotentRequest::end_without_client() {
    Relay::cancel();
    // A sink that has its error may still hold the handle, and is then the owner.
    if (owner_link().in_list()) loop().defer_delete(*this);
}

}  // namespace outrider::proxy
