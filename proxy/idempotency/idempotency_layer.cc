// Claims a request's idempotency key, and then forwards the request, replays a response or rejects the
// request. idempotency_owner.cc handles a request after it has been forwarded.
#include "proxy/idempotency/idempotency_layer.h"

#include <algorithm>
#include <functional>
#include <utility>

#include "base/bytes.h"
#include "base/check.h"
#include "base/debug_log.h"
#include "base/log.h"
#include "base/overloaded.h"
#include "filters/compared_fields.h"
#include "filters/idempotency/content_copies.h"
#include "filters/idempotency/guests.h"
#include "filters/idempotency/header_digests.h"
#include "filters/idempotency/stores/move/void_copy.h"
#include "proxy/idempotency/idempotent_request.h"
#include "proxy/idempotency/keyed_request.h"
#include "proxy/idempotency/request_policy.h"
#include "proxy/layers/stored_response.h"
#include "proxy/request/cors.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

using filters::KeyOutcome;

namespace {

// Claiming an idempotency key requires the whole request, but the client of a bidirectional stream may wait
// for responses before it ends its request. A gRPC request that stays silent after a message for this long is
// therefore rejected. Before its first message, it may be a unary call.
constexpr Duration kGrpcSilenceMax = std::chrono::seconds(10);

// Returns false if there is too little memory to replay a response of this size. A large response is rejected
// at a lower memory usage than a small one.
//
// Without this check, replays could exhaust the memory budget and cause new requests to be rejected. Evicting
// slow clients would not prevent that: eviction runs only between events, and a store may deliver thousands
// of replays in one event.
bool has_room_for_replay(const Budget& budget, std::size_t bytes) {
    if (bytes <= http::kStreamBytes) return true;
    return !budget.above(bytes > BodyQueue::kSmallMax ? Budget::Level::kEviction
                                                      : Budget::Level::kNearlyFull);
}

RefuseKey no_memory_for_replay() {
    return {KeyOutcome::kConflict,
            {Failure::kKeyInFlight,
             "The original request with this idempotency key completed, but the proxy does not have enough "
             "memory to replay its response right now. Retry with the same key."}};
}

std::string_view claim_text(const idempotency::ClaimResult& result) {
    return std::visit(
        Overloaded{
            [](const idempotency::Forward&) { return "claimed; this request executes"; },
            [](const idempotency::Replay&) { return "completed earlier; replaying the response"; },
            [](const idempotency::Wait&) { return "in flight; waiting"; },
            [](const idempotency::Conflict& conflict) {
                return conflict.why == idempotency::ConflictReason::kUnclaimed
                           ? "free; the lookup comes before the claim"
                           : "in flight, or completed without a stored response";
            },
            [](const idempotency::Mismatch&) { return "used for a different request"; },
            [](const idempotency::OutcomeUnknown&) { return "the original request's outcome is unknown"; },
            [](const idempotency::OtherCredentials&) { return "used with different credentials"; },
            [](const idempotency::StoreFull&) { return "the store is full"; },
            [](const idempotency::StoreFailed&) { return "the store failed"; },
        },
        result);
}

// Returns null unless the request's route has a previous_store.
std::unique_ptr<idempotency::TwoStoreClient> two_store_client(const Request& request,
                                                              idempotency::StoreClient& store,
                                                              uv::Loop& loop) {
    const RouteIdempotency& keys = *request.route->idempotency;
    if (!keys.previous) return nullptr;
    const bool fails_open =
        request.route->settings->idempotency->on_store_error == config::OnStoreError::kForward;
    return std::make_unique<idempotency::TwoStoreClient>(idempotency::TwoStoreClient::Parts{
        .store = store,
        .codec = keys.codec,
        .previous = *request.configuration->routes[request.route->index].previous_store,
        .previous_codec = keys.previous->codec,
        .previous_is_shared = keys.previous->store_is_shared,
        .fails_open = fails_open && !request.context.key->from_content,
        .drop_void_copy = [&keys, &loop](const idempotency::Digest& id, std::function<void(bool)> done) {
            idempotency::drop_void_copy(*keys.main_loop, keys.previous->store, id, loop, std::move(done));
        }});
}

}  // namespace

ResponseHandle IdempotencyLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    if (!request->context.key) return next_->handle(request, sink);
    return ResponseHandle(new IdempotentRequest(*this, request, sink));
}

IdempotentRequest::IdempotentRequest(IdempotencyLayer& layer, const Ref<Request>& request, ResponseSink& sink)
    : Relay(request, sink),
      layer_(layer),
      policy_(key_policy_of(
          *request->route->settings, request->head().method_text(),
          {.from_content = request->context.key->from_content, .deduplicated = request->deduplicated})),
      request_body_(*this, request, sink, whole_body_max(request->context), WholeBody::WhenFull::kWait),
      two_stores_(two_store_client(*request, *layer.store_, layer.worker_.loop())) {}

void IdempotentRequest::start() {
    set_needs_application(true);
    if (request_->context.grpc) loop().schedule(grpc_silence_timer_, kGrpcSilenceMax);
    request_body_.collect();
}

void IdempotentRequest::advance(ClaimEvent event, idempotency::Report report) {
    require(claim_.phase == ClaimPhase::kHeld || std::holds_alternative<idempotency::Released>(report),
            "a request is sent only with its claim");
    const auto [next, effect] = next_claim_state(claim_, event);
    if (claim_.is_owner() && !next.is_owner()) layer_.owners_.erase(owners_entry_);
    if (!claim_.is_owner() && next.is_owner()) owners_entry_ = layer_.owners_.emplace(keyed_.key, this);
    claim_ = next;
    if (claim_.phase != ClaimPhase::kNew) loop().cancel(grpc_silence_timer_);
    if (claim_.phase != ClaimPhase::kHeld || claim_.may_send()) loop().cancel(hold_deadline_);
    if (claim_.has_outcome()) set_needs_application(false);

    switch (effect) {
        case ClaimEffect::kNone:
            break;
        case ClaimEffect::kClaim:
            ask_store();
            break;
        case ClaimEffect::kClaimAgain: {
            idempotency::IdempotencyPolicy terms = own_terms();
            terms.in_flight = InFlightPolicy::kConflict;
            store().claim(*this, keyed_, terms, now());
            break;
        }
        case ClaimEffect::kCancelClaim:
            store().cancel_request(*this);
            break;
        case ClaimEffect::kLimitHold:
            loop().timers().schedule(
                hold_deadline_, std::min(hold_deadline_.deadline(), now() + idempotency::kUnsentHoldMax));
            break;
        case ClaimEffect::kExtendHold:
            loop().schedule(hold_deadline_, idempotency::kEarlyHoldMax);
            break;
        case ClaimEffect::kSettle:
            store().settle(*this, keyed_.key, owner_, std::move(report));
            break;
        case ClaimEffect::kConfirmRelease:
            loop().schedule(confirm_timer_, Duration(0));
            break;
    }
}

void IdempotentRequest::set_needs_application(bool needs) {
    layer_.worker_.add_keyed_requests(int{needs} - int{needs_application_});
    needs_application_ = needs;
}

void IdempotentRequest::on_grpc_silence() {
    const uv::Loop::Event event(loop());
    const Duration left = request_->last_received + kGrpcSilenceMax - now();
    if (left > Duration(0) || request_->waits_for == WaitsFor::kMemory || request_->body.size() == 0 ||
        !grpc::ends_between_messages(request_->body.text())) {
        loop().schedule(grpc_silence_timer_, left > Duration(0) ? left : kGrpcSilenceMax);
        return;
    }
    request_body_.stop();
    refuse({KeyOutcome::kMalformed, {Failure::kKeyOnOpenStream}});
}

// ---- the claim --------------------------------------------------------------------------------------------

void IdempotentRequest::on_whole_body() {
    if (std::optional<LookupSubject> subject = lookup_subject_of(*request_, request_->body.text())) {
        KeyLookup::Owner& owner = *this;
        lookup_ = std::make_unique<KeyLookup>(owner, layer_.worker_, *request_, std::move(*subject),
                                              own_terms().wait_timeout);
    }
    claim();
}

void IdempotentRequest::claim() {
    const ClaimParts parts{.policy = policy_,
                           .body = request_->body.text(),
                           .spelling = spelling_,
                           .assumed_fingerprint = assumed_fingerprint_};
    KeyClaim own = claim_of(*request_, parts);
    keyed_ = std::move(own.request);
    secret_ = own.secret;
    if (lookup() != nullptr) lookup_->adapt(keyed_.facts);
    if (two_stores_) {
        KeyClaim copy = previous_claim_of(*request_, parts);
        two_stores_->set_copy(std::move(copy.request), secret_, copy.secret);
    }
    advance(ClaimEvent::kAsk);
}

idempotency::IdempotencyPolicy IdempotentRequest::own_terms() const {
    idempotency::IdempotencyPolicy terms = claim_terms(*request_->route->settings, policy_);
    // A first request without a response has left no digest, so nothing shows that this upload repeats it.
    if (assumed_fingerprint_ && policy_ == KeyPolicy::kReexecute)
        terms.on_lost_owner = idempotency::OnLostOwner::kReject;
    if (lookup() != nullptr) lookup_->adapt(terms);
    return terms;
}

bool IdempotentRequest::compares_whole_body() const {
    return assumed_fingerprint_ || is_upload(request_->context, request_->body.size());
}

void IdempotentRequest::ask_store() {
    set_needs_application(true);
    request_->claims_key = true;
    request_->waits_for = WaitsFor::kKey;
    if (debug_log_enabled()) {
        log_debug("request {}: idempotency key: waiting for the key store and for any duplicate in flight",
                  request_->context.request_id);
    }

    idempotency::IdempotencyPolicy terms = own_terms();
    if (policy_ == KeyPolicy::kContent) {
        const filters::IdempotencyKey& key = *request_->context.key;
        // The store does not replay a response that is older than `stale_after`. Use that limit to skip two
        // kinds of stored responses:
        // - a response that execute_copy() has already rejected for this request
        // - a response that predates a write by this user, if the store missed that write
        // (user_write_layer.h)
        const auto& missed_writes = request_->route->idempotency->store->missed_writes;
        terms.stale_after = key.cookie_changed ? Duration(0) : missed_writes.time_since(key.end_user, now());
    }
    store().claim(*this, keyed_, terms, now());
}

// Executes a request that content-based deduplication took for a duplicate. The stored response cannot be
// replayed, because it sets a cookie that may belong to another anonymous user.
//
// The request claims the key again, so that its own duplicates are recognized. If that claim finds another
// response with such a cookie, the request is forwarded without a claim. Repeating the claim indefinitely
// would make anonymous users with identical requests wait for each other.
void IdempotentRequest::execute_copy() {
    if (request_->context.key->cookie_changed) {
        forward_unprotected();
        return;
    }
    request_->context.key->cookie_changed = true;
    claim();
}

void IdempotentRequest::on_body_refused(bool too_large) {
    // A body that is too large to buffer is not an error. Claim the key with a fingerprint of the start of
    // the body. The rest of the body stays unread until the store has responded.
    if (too_large) {
        claim();
        return;
    }
    refuse({KeyOutcome::kStoreError, {Failure::kBodyBudgetFull}});
}

void IdempotentRequest::on_claim_result(const idempotency::ClaimResult& result) {
    const auto* const granted = std::get_if<idempotency::Forward>(&result);
    if (granted != nullptr) owner_ = granted->owner;
    if (claim_.phase == ClaimPhase::kReclaiming) {
        on_second_claim(result);
        return;
    }

    waited_for_duplicate_ = waited;
    advance(granted != nullptr ? ClaimEvent::kGranted : ClaimEvent::kRefused);
    if (claim_.phase != ClaimPhase::kReporting) take_result(result);
}

void IdempotentRequest::take_result(const idempotency::ClaimResult& result) {
    if (debug_log_enabled())
        log_debug("request {}: idempotency key: {}", request_->context.request_id, claim_text(result));
    if (!has_sink()) {
        // The client disconnected during the claim. If the store granted the key, it must be released.
        if (claim_.is_owner()) {
            decide(OwnerEvent::kNotSent);
        } else {
            end_without_client();
        }
        return;
    }

    const auto* const replay = std::get_if<idempotency::Replay>(&result);
    if (replay != nullptr && follows_redirect(replay->moved_to, /*has_same_fingerprint=*/true)) return;
    const auto* const mismatch = std::get_if<idempotency::Mismatch>(&result);
    if (mismatch != nullptr && claims_again(*mismatch)) return;
    if (lookup() == nullptr || claim_.is_owner()) {
        act_on(result);
        return;
    }
    set_needs_application(true);
    if (!lookup_->takes(result)) on_no_lookup(result);
}

void IdempotentRequest::claim_again() {
    lookup_->adapt(keyed_.facts);
    advance(ClaimEvent::kAsk);
}

void IdempotentRequest::on_no_lookup(const idempotency::ClaimResult& result) {
    set_needs_application(false);
    act_on(result);
}

void IdempotentRequest::on_lookup_pending(Failed failed) {
    failed.retry_after = LookupProof::kInterval;
    KeyOutcome outcome = KeyOutcome::kConflict;
    if (failed.failure == Failure::kKeyLookupPending) outcome = KeyOutcome::kUnknown;
    if (failed.failure == Failure::kKeyStoreFailed) outcome = KeyOutcome::kStoreError;
    refuse({outcome, std::move(failed)});
}

void IdempotentRequest::record_found(idempotency::Completion found) {
    const RouteIdempotency& keys = *request_->route->idempotency;
    keys.lookups_found[layer_.worker_.index()]->add();
    if (found.response)
        found.response = keys.codec.encode(keyed_.key, found.status, found.response, &secret_);
    request_->waits_for = WaitsFor::kStore;
    advance(ClaimEvent::kReport, idempotency::Completed{std::move(found)});
}

void IdempotentRequest::replay_found(const idempotency::Completion& found) {
    if (found.response) {
        replay_response({.status = found.status, .response = found.response});
    } else {
        act_on(idempotency::Conflict{idempotency::ConflictReason::kDoneNotReplayable});
    }
}

// A fingerprint has the route's spelling of the path, so it does not tell /orders from /orders/. Such a
// request also needs an operation of its own, because the 301 holds that slot.
bool IdempotentRequest::follows_redirect(std::uint64_t moved_to, bool has_same_fingerprint) {
    const std::string_view target = request_->head().path_and_query();
    if (follows_redirect_ || moved_to == 0 || moved_to != idempotency::target_digest(target)) return false;
    follows_redirect_ = true;
    for (filters::IdempotencyKey* key = request_->context.key; key != nullptr; key = key->previous) {
        key->digest = idempotency::key_digest({}, key->digest.raw(), target);
        if (has_same_fingerprint) key->shared = idempotency::key_digest({}, key->shared.raw(), target);
    }
    claim();
    return true;
}

bool IdempotentRequest::claims_again(const idempotency::Mismatch& mismatch) {
    if (assumed_fingerprint_) return false;
    if (follows_redirect(mismatch.moved_to, /*has_same_fingerprint=*/false)) return true;
    if (mismatch.upload && mismatch.upload->head == upload_head_of(request_->context, spelling_)) {
        assumed_fingerprint_ = mismatch.upload->fingerprint;
    } else if (!spelling_.empty()) {
        // This fingerprint used the route's spelling of the path. The original request may have matched a
        // different route before a reload, and been fingerprinted with the path as the client wrote it.
        spelling_ = {};
    } else {
        return false;
    }
    claim();
    return true;
}

void IdempotentRequest::act_on(const idempotency::ClaimResult& result) {
    if (const auto* other = std::get_if<idempotency::OtherCredentials>(&result)) report_other_sender(*other);
    std::visit(Overloaded{
                   [&](const idempotency::Forward& allowed) { forward(allowed); },
                   [&](const idempotency::Replay& replay) { decode_and_replay(replay); },
                   [&](const RefuseKey& refusal) { refuse(refusal); },
                   [&](const ForwardUnprotected&) { forward_without_store(); },
               },
               step_after_claim(result, policy_, settings().on_store_error, now()));
}

void IdempotentRequest::report_other_sender(const idempotency::OtherCredentials& other) {
    const RouteEntry& route = *request_->route;
    const filters::Context& context = request_->context;
    context.key->original = other.holder;
    std::string names = filters::compared_field_names(context);
    if (other.holder == context.key->digest) names += filters::sender_field_names(context);
    route.idempotency->other_credentials.record(route.settings->name, names, loop().wall());

    const std::string changed =
        other.sender_fields ? filters::sender_field_names(context, *other.sender_fields) : "";
    if (!changed.empty())
        route.idempotency->changed_fields.record(route.settings->name, changed.substr(2), loop().wall());
}

void IdempotentRequest::forward(const idempotency::Forward& allowed) {
    if (lookup_ && lookup_->found()) {
        record_found(*lookup_->found());
        return;
    }
    if (lookup_ && lookup_->takes_over())
        request_->route->idempotency->lookups_absent[layer_.worker_.index()]->add();
    drop_abandoned_copies();
    if (two_stores_ && two_stores_->previous_failed()) note_run_without(settings().previous_store);
    request_->context.key_outcome = KeyOutcome::kFirst;
    request_->claim = request_->arena.copy(allowed.claim_header);
    request_->attempt_end = allowed.attempt_end;
    if (lookup() != nullptr && keeps_claim()) request_->send_before = lookup_->send_before();
    if (compares_whole_body())
        upload_ =
            std::make_unique<UploadRecorder>(*request_, sent_content_type(request_->head()).value_or(""));
    prepare_to_send(SendTime::kLater);
    start_inner(*layer_.next_);
}

// A request normally releases its claim while it waits to be sent, and claims the key again later
// (claim_state.h). On a route that fails open, the request keeps its claim instead. Otherwise, the store
// could fail between the release and the second claim. Such a route would then forward the request and all
// its waiting duplicates unprotected. A request that has taken its key over keeps it too, because a release
// would void its lookup's answer.
bool IdempotentRequest::keeps_claim() const {
    return rules_of(policy_).on_wait == PolicyRules::kKeepClaim ||
           settings().on_store_error == config::OnStoreError::kForward || request_->late ||
           (lookup_ && lookup_->takes_over());
}

bool IdempotentRequest::prepare_to_send(SendTime when) {
    const ClaimEvent wait = when == SendTime::kSoon ? ClaimEvent::kSendSoon : ClaimEvent::kSendLater;
    advance(keeps_claim() || when == SendTime::kNow ? ClaimEvent::kSendNow : wait);
    return claim_.may_send();
}

// Drops earlier requests with the same key that are still waiting to be sent, and whose clients have
// disconnected. Otherwise, a client that keeps timing out and retrying would fill the cluster's queue. The
// oldest request is kept, because it is closest to the front of that queue.
void IdempotentRequest::drop_abandoned_copies() {
    const auto oldest = layer_.owners_.lower_bound(keyed_.key);
    if (oldest == owners_entry_) return;
    std::vector<IdempotentRequest*> copies;
    for (auto entry = std::next(oldest); entry != owners_entry_; ++entry)
        copies.push_back(entry->second);
    for (IdempotentRequest* const copy : copies) {
        if (!copy->claim_.is_waiting() || !copy->buffer_.client_left()) continue;
        copy->inner_.reset();
        copy->request_->context.key_outcome = KeyOutcome::kConflict;
        copy->on_failed({Failure::kKeyInFlight});
    }
}

void IdempotentRequest::on_second_claim(const idempotency::ClaimResult& result) {
    if (const auto* const granted = std::get_if<idempotency::Forward>(&result)) {
        advance(ClaimEvent::kGranted);
        request_->attempt_end = granted->attempt_end;
        inner_->resume_sending();
        return;
    }

    release_inner();
    cancel_response_timers();
    request_->attempt_end.reset();
    request_->context.key_outcome = KeyOutcome::kConflict;
    const auto* const conflict = std::get_if<idempotency::Conflict>(&result);
    if (has_sink() && conflict != nullptr && conflict->why == idempotency::ConflictReason::kInFlight) {
        advance(ClaimEvent::kDisplaced);
        return;
    }
    advance(ClaimEvent::kRefused);
    take_result(result);
}

void IdempotentRequest::decode_and_replay(const idempotency::Replay& stored) {
    if (!has_room_for_replay(loop().budget(), stored.response->body.size())) {
        refuse(no_memory_for_replay());
        return;
    }

    const RouteEntry& route = *request_->route;
    const auto plain = route.idempotency->codec.decode(request_->context.key->digest, stored.status,
                                                       stored.response, &secret_);
    if (plain) {
        const idempotency::Replay replay{.status = stored.status, .response = *plain};
        const auto& facts = replay.response->facts;
        const auto first = facts != nullptr && compares_whole_body() ? facts->upload : std::nullopt;
        if (facts != nullptr && facts->guest && *facts->guest != filters::guest_digest(request_->context)) {
            request_->context.key->original = request_->context.key->digest;
            route.idempotency->other_credentials.record(route.settings->name, "the client's address",
                                                        loop().wall());
            refuse({KeyOutcome::kOtherCredentials, {Failure::kKeyOtherCredentials}});
        } else if (assumed_fingerprint_ &&
                   (!first || first->content_bytes != idempotency::UploadDigest::kWhole)) {
            act_on(idempotency::Mismatch{});
        } else if (first) {
            compare_and_replay(replay, *first);
        } else {
            replay_response(replay);
        }
        return;
    }

    route.idempotency->store_metrics[layer_.worker_.index()].errors->add();
    route.idempotency->unreadable.record(
        route.settings->name,
        fmt::format("{} (request {})", plain.error().message, request_->context.request_id), loop().wall());
    if (policy_ == KeyPolicy::kContent) {
        forward_unprotected();
        return;
    }

    refuse({KeyOutcome::kConflict,
            {Failure::kKeyDone,
             "The original request with this idempotency key completed, but its stored response cannot be "
             "read. Check the result of the operation; do not retry with a new key."}});
}

void IdempotentRequest::compare_and_replay(const idempotency::Replay& replay,
                                           const idempotency::UploadDigest& first) {
    const std::size_t bytes = replay.response->headers.size() + replay.response->body.size();
    if (!request_->reserve_bytes(bytes)) {
        refuse(no_memory_for_replay());
        return;
    }

    comparison_ = std::make_unique<UploadComparison>(*request_,
                                                     sent_content_type(request_->head()).value_or(""), first);
    comparison_->start([this, replay, bytes](bool equal) {
        request_->release_bytes(bytes);
        if (equal) {
            replay_response(replay);
        } else {
            act_on(idempotency::Mismatch{});
        }
    });
}

void IdempotentRequest::replay_response(const idempotency::Replay& replay) {
    std::string_view head = replay.response->headers;
    const bool supplied = head.starts_with(kSuppliedHead);
    if (supplied) head = request_->arena.join({http::reason_phrase(replay.status), head});

    // A supplied response (from outrider.mark() or an operator) has no grpc-status, so it cannot be replayed
    // to a gRPC client.
    http::StoredHead stored;
    if (!stored.parse(head, replay.status) || (supplied && speaks_grpc(*request_))) {
        act_on(idempotency::Conflict{idempotency::ConflictReason::kDoneNotReplayable, replay.status});
        return;
    }
    if (supplied && stored.head().find("Access-Control-Allow-Origin") == nullptr)
        allow_origin(request_->context);

    if (reading_.changes_cookie(stored.head())) {
        const auto& facts = replay.response->facts;
        if (facts == nullptr || !facts->recipient ||
            !filters::is_recipient(request_->context, *facts->recipient, waited_for_duplicate_)) {
            execute_copy();
            return;
        }
        // The replay gives this user the new cookie. A later request with the old cookie must come from
        // someone else, so tell the store not to treat it as a duplicate.
        if (!buffer_.client_left()) invalidate_own_end_user();
    }

    // If `response_of_mark` is set, this request is not a duplicate. The service executed it, and the replay
    // is the response that the handler passed to outrider.mark().
    if (!response_of_mark)
        request_->context.key_outcome = waited_for_duplicate_ ? KeyOutcome::kWaited : KeyOutcome::kReplayed;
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

void IdempotentRequest::forward_without_store() {
    if (policy_ == KeyPolicy::kContent) {
        // The store does not know about this write. It might therefore mistake the user's next request for a
        // duplicate of one from before the write (see user_write_layer.h).
        request_->route->idempotency->store->missed_writes.add(request_->context.key->end_user, now());
        invalidate_own_end_user();
    }

    note_run_without(two_stores_ && two_stores_->previous_failed() ? settings().previous_store
                                                                   : settings().store);
    forward_unprotected();
}

void IdempotentRequest::note_run_without(const std::string& store) {
    request_->context.flags.set(filters::Flag::kStoreError);
    request_->route->idempotency->ran_without_store.record(request_->route->settings->name, store,
                                                           loop().wall());
}

void IdempotentRequest::forward_unprotected() {
    request_->context.key_outcome = KeyOutcome::kUnprotected;
    set_needs_application(true);
    inner_ = layer_.next_->handle(request_, sink());
    inner_->start();
}

void IdempotentRequest::refuse(const RefuseKey& refusal) {
    advance(ClaimEvent::kEnd);
    request_->context.key_outcome = refusal.outcome;
    fail_sink(refusal.failed);
}

}  // namespace outrider::proxy
