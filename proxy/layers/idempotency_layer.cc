// Claims a request's idempotency key, and then forwards the request, replays a response or refuses.
// idempotency_owner.cc follows a forwarded request to its end.
#include "proxy/layers/idempotency_layer.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/check.h"
#include "base/debug_log.h"
#include "base/log.h"
#include "base/overloaded.h"
#include "filters/content_copies.h"
#include "filters/request_identity.h"
#include "proxy/layers/idempotent_request.h"
#include "proxy/layers/stored_response.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

using filters::KeyOutcome;

namespace {

constexpr Duration kConflictRetryAfter = std::chrono::seconds(1);

// A full store gets room when its oldest key expires, which may take a day. An operator can make room sooner.
constexpr Duration kFullRetryAfterMax = std::chrono::minutes(1);

// A field that a filter has removed counts too: the fingerprint covers what the client sent.
std::optional<std::string_view> sent_content_type(const http::RequestHead& head) {
    for (const http::FieldRef& field : head.all()) {
        if (field.id == http::FieldId::kContentType) return head.value(field);
    }
    return std::nullopt;
}

std::size_t whole_body_max(const filters::Context& context) {
    return idempotency::whole_body_max(sent_content_type(*context.request).value_or(""),
                                       context.idempotency_settings()->max_request.value);
}

// Returns the digest that reveals a key's reuse for another request. `body` is the whole body, or the start
// of an upload. A `spelling` that is not empty replaces the path.
idempotency::Digest fingerprint_of(const filters::Context& context, std::string_view spelling,
                                   std::string_view range_key, std::string_view body) {
    if (context.idempotency_settings()->webhook() || context.key->from_content)
        return idempotency::delivery_fingerprint();
    const http::RequestHead& head = *context.request;
    const std::optional<std::string_view> content_type = sent_content_type(head);
    std::string_view target = head.path_and_query();
    if (!spelling.empty()) target = context.arena->join({spelling, target.substr(head.path().size())});

    // A line break is a safe separator, because no target contains one.
    if (!range_key.empty()) target = context.arena->join({target, "\n", range_key});
    if (body.size() <= whole_body_max(context))
        return idempotency::request_fingerprint(head.method_text(), target, content_type, body);
    const std::uint64_t length = head.framing == http::Framing::kLength ? head.content_length : 0;
    return idempotency::upload_fingerprint(head.method_text(), target, content_type,
                                           {body, length, context.idempotency_settings()->max_request.value});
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

// Returns the error text for content mode, whose clients know nothing of keys.
const char* refused_copy_detail(Failure failure) {
    if (failure == Failure::kKeyDone)
        return "This request was already sent and carried out, but its result cannot be shown again.";
    return "This request was already sent, and may still be carried out. Wait a moment, and check the result "
           "before you send the request again.";
}

}  // namespace

ResponseHandle IdempotencyLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    if (!request->context.key) return next_->handle(request, sink);
    return ResponseHandle(new IdempotentRequest(*this, request, sink));
}

IdempotentRequest::IdempotentRequest(IdempotencyLayer& layer, const Ref<Request>& request, ResponseSink& sink)
    : Relay(request, sink),
      layer_(layer),
      request_body_(*this, request, sink, whole_body_max(request->context)) {}

// Returns a response without fields and body. Outrider checks no webhook's signature, so a replay must reveal
// nothing but the status.
std::shared_ptr<const idempotency::StoredResponse> IdempotentRequest::status_only(int status) {
    return std::make_shared<const idempotency::StoredResponse>(
        idempotency::StoredResponse{std::string(http::reason_phrase(status)) + "\r\n", {}});
}

// ---- the claim --------------------------------------------------------------------------------------------

void IdempotentRequest::claim() {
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
    // A stored response must not be replayed after execute_copy() has rejected it. Nor may it be replayed if
    // the sender has since made a write that the store has missed.
    policy.stale_after =
        key.cookie_changed ? Duration(0) : route.store->missed_writes.time_since(key.person, now());
    store().arrive(*this, keyed, policy, now());
}

// Executes a duplicate because the stored response may belong to another guest. The request claims the key
// again, so that its own duplicates are recognized. It tries that only once, or many guests would be served
// one after the other.
void IdempotentRequest::execute_copy() {
    if (request_->context.key->cookie_changed) {
        forward_unprotected();
        return;
    }
    request_->context.key->cookie_changed = true;
    claim();
}

void IdempotentRequest::on_body_refused(bool too_large) {
    // The rest of an upload waits in its connection until the key is claimed.
    if (too_large) {
        claim();
        return;
    }
    refuse(KeyOutcome::kStoreError, Failure::kBodyBudgetFull);
}

void IdempotentRequest::on_claim_result(const idempotency::ClaimResult& result) {
    stage_ = Stage::kDone;
    if (debug_log_enabled())
        log_debug("request {}: idempotency key: {}", request_->context.request_id, claim_text(result));
    if (!has_sink()) {
        // The client has left during the claim. If the store has granted the key, the key must be released.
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

void IdempotentRequest::forward(const idempotency::Forward& allowed) {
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

void IdempotentRequest::decode_and_replay(const idempotency::Replay& stored) {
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

void IdempotentRequest::replay_response(const idempotency::Replay& replay) {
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

void IdempotentRequest::on_mismatch() {
    if (spelling_.empty()) {
        refuse(KeyOutcome::kMismatch, Failure::kKeyReused);
        return;
    }
    // Before a reload, a wider route may have fingerprinted the path as the client spelled it. So the claim
    // is repeated with that spelling.
    spelling_ = {};
    claim();
}

void IdempotentRequest::on_conflict(const idempotency::Conflict& conflict) {
    const bool done = conflict.why == idempotency::ConflictReason::kDoneNotReplayable;
    if (settings().webhook()) {
        if (!done) {
            refuse(KeyOutcome::kConflict, Failure::kKeyDeliveryOpen, {}, kConflictRetryAfter);
            return;
        }
        // A sender repeats its delivery until it gets a 2xx. A key that an operator has resolved
        // has no status.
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

void IdempotentRequest::on_unknown(const idempotency::OutcomeUnknown& unknown) {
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
void IdempotentRequest::on_store_error(Failure failure, std::optional<Duration> retry_after) {
    if (request_->context.key->from_content) {
        // The store has missed this write, and might still replay the person's
        // earlier response (overtake_layer.h).
        request_->route->idempotency->store->missed_writes.add(request_->context.key->person, now());
        overtake_own_person();
    } else if (settings().on_store_error == config::OnStoreError::kReject) {
        refuse(KeyOutcome::kStoreError, failure, {}, retry_after);
        return;
    }

    request_->context.flags.set(filters::Flag::kStoreError);
    forward_unprotected();
}

void IdempotentRequest::forward_unprotected() {
    request_->context.key_outcome = KeyOutcome::kUnprotected;
    inner_ = layer_.next_->handle(request_, sink());
    inner_->start();
}

void IdempotentRequest::refuse(KeyOutcome outcome, Failure failure, std::string detail,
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

}  // namespace outrider::proxy
