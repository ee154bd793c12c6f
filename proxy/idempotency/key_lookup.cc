#include "proxy/idempotency/key_lookup.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "base/debug_log.h"
#include "base/log.h"
#include "proxy/layers/stored_response.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {
namespace {
namespace key_lookup {

using Answer = filters::LookupAnswer::Kind;

// The key of a killed sidecar must become unknown while its client still retries.
constexpr Duration kLease = std::chrono::seconds(5);

// Even a retry that must not wait for a duplicate needs time to read the proof, and for one GET.
constexpr Duration kWaitMin = std::chrono::seconds(1);
constexpr Duration kUnreadPause = std::chrono::milliseconds(20);

// A key that was absent under other settings may only have been invisible.
std::uint64_t digest_of(const filters::LookupQuestion& question) {
    idempotency::Digest digest =
        idempotency::key_digest({}, question.list ? "list " + *question.list : "", question.target);
    for (const auto& [pointer, text] : question.match)
        digest = idempotency::key_digest({}, digest.hex() + pointer, text);
    return digest.first_word() | 1;
}

const idempotency::Blockage* blockage_in(const idempotency::ClaimResult& result) {
    const auto* const unknown = std::get_if<idempotency::OutcomeUnknown>(&result);
    if (unknown != nullptr && unknown->blockage) return &*unknown->blockage;
    const auto* const done = std::get_if<idempotency::Conflict>(&result);
    if (done != nullptr && done->blockage) return &*done->blockage;
    const auto* const replay = std::get_if<idempotency::Replay>(&result);
    return replay != nullptr && replay->blockage ? &*replay->blockage : nullptr;
}

// Without a response, the key is done as if an operator had resolved it.
idempotency::Completion completion_from(const filters::ResponseShape& shape,
                                        const LookupGet::Result& result) {
    std::optional<std::string> body = filters::body_from(shape, result.answer.text);
    if (!body) return {};
    idempotency::StoredResponse response = *supplied_response(std::move(*body));
    response.headers += "Outrider-Source: lookup\r\n";
    if (result.is_private) response.headers += "Cache-Control: no-store\r\n";
    return {.status = shape.status,
            .response = std::make_shared<const idempotency::StoredResponse>(std::move(response))};
}

}  // namespace key_lookup
}  // namespace

KeyLookup::KeyLookup(Owner& owner, WorkerContext& worker, Request& request, LookupSubject subject,
                     Duration wait_timeout)
    : owner_(owner),
      worker_(worker),
      request_(request),
      subject_(std::move(subject)),
      digest_(key_lookup::digest_of(subject_.question)),
      wait_end_(loop().now() + std::max(wait_timeout, key_lookup::kWaitMin)) {
    if (!proof().may_ask(subject_.caller, loop().now(), loop().wall())) first_answer_ = FirstAnswer::kOther;
}

void KeyLookup::adapt(idempotency::IdempotencyPolicy& terms) const {
    terms.only_reads = first_answer_ == FirstAnswer::kAwaited && !takes_over_;
    terms.takes_over = takes_over_;
    terms.wait_timeout = std::clamp<Duration>(wait_end_ - loop().now(), Duration(0), terms.wait_timeout);
    if (can_be_looked_up()) terms.lease = key_lookup::kLease;
}

void KeyLookup::adapt(idempotency::KeyFacts& facts) const {
    idempotency::RareFacts rare = facts.rare();
    rare.lookup = can_be_looked_up() ? digest_ : 0;
    rare.error_repeats = takes_over_ ? blockage_.error_repeats + (takes_over_->status >= 500 ? 1U : 0U) : 0;
    rare.found = found_.has_value();
    facts.set_rare(std::move(rare));
}

std::optional<Instant> KeyLookup::send_before() const {
    return can_be_looked_up() ? std::optional(loop().now() + key_lookup::kLease / 2) : std::nullopt;
}

bool KeyLookup::takes(const idempotency::ClaimResult& result) {
    takes_over_.reset();
    found_.reset();

    // Even a route that fails open must not execute a request that is known to be a retry.
    const bool store_failed = std::holds_alternative<idempotency::StoreFailed>(result) ||
                              std::holds_alternative<idempotency::StoreFull>(result);
    if (store_failed && blockage_.lookup != 0) {
        owner_.on_lookup_pending({.failure = Failure::kKeyStoreFailed});
        return true;
    }

    using enum idempotency::ConflictReason;
    const auto* const conflict = std::get_if<idempotency::Conflict>(&result);
    if (conflict != nullptr && conflict->why != kDoneNotReplayable) {
        if (conflict->why == kUnclaimed) {
            ask(&KeyLookup::on_first_answer);
        } else {
            // Many clients give up on a 409, and would never get what the lookup finds later.
            const Failure failure =
                conflict->why == kInFlight ? Failure::kKeyInFlight : Failure::kKeyWaitedTooLong;
            owner_.on_lookup_pending({.failure = failure, .status = 503});
        }
        return true;
    }

    const idempotency::Blockage* const blockage = key_lookup::blockage_in(result);
    if (blockage == nullptr) return false;
    blocked_ = result;
    blockage_ = *blockage;
    attempt_ended_ = loop().now() - blockage_.age;
    asked_ = loop().now();
    step(nullptr);
    return true;
}

void KeyLookup::ask(void (KeyLookup::*then)(const LookupGet::Result&)) {
    asked_ = loop().now();
    request_.waits_for = WaitsFor::kLookup;
    get_.reset(
        new LookupGet(worker_, request_, subject_.question, [this, then](const LookupGet::Result& result) {
            if (debug_log_enabled()) {
                log_debug("request {}: lookup: the GET {}", request_.context.request_id,
                          result.answer.kind == key_lookup::Answer::kFound ? "found the request"
                                                                           : result.answer.text);
            }
            get_.reset();
            proof().on_answer(subject_.caller, result.answer, loop().now());
            (this->*then)(result);
        }));
    get_->start();
}

void KeyLookup::on_first_answer(const LookupGet::Result& result) {
    const filters::LookupAnswer& answer = result.answer;
    first_answer_ = answer.kind == key_lookup::Answer::kAbsent ? FirstAnswer::kAbsent : FirstAnswer::kOther;
    if (result.is_unsent) {
        request_.held_since = asked_;
    } else if (first_answer_ == FirstAnswer::kOther) {
        unusable_answer_ = {
            .kind = answer.kind,
            .text = "was not absent before its POST: the GET " +
                    (answer.kind == key_lookup::Answer::kFound ? "found a result" : answer.text)};
    }
    owner_.claim_again();
}

void KeyLookup::step(const LookupGet::Result* result) {
    const Instant now = loop().now();
    const WallTime ended{loop().wall().unix_micros - (now - attempt_ended_) / std::chrono::microseconds(1)};
    filters::BlockedRetry retry{
        .standing = proof().standing(asked_, ended, request_.began),
        .was_absent = blockage_.lookup == digest_,
        .age = asked_ - attempt_ended_,
        .after = request_.route->settings->idempotency->lookup->after,
        .error_repeats = blockage_.version.status >= 500 ? blockage_.error_repeats : 0,
        .time_is_up = now >= wait_end_};
    if (result != nullptr) {
        retry.answer = result->answer.kind;
    } else if (!proof().may_ask(subject_.caller, now, loop().wall())) {
        retry.answer = key_lookup::Answer::kDenied;
    }

    using enum filters::LookupStep;
    switch (filters::next_lookup_step(retry)) {
        case kAsUsual:
            owner_.on_no_lookup(blocked_);
            break;
        case kAsk:
            if (const Instant turn = proof().take_turn(request_.context.key->digest.first_word(), now);
                turn > now) {
                wait_until(turn);
            } else {
                ask(&KeyLookup::on_answer);
            }
            break;
        case kWait:
            wait_until(result != nullptr ? asked_ + LookupProof::kInterval : now + key_lookup::kUnreadPause);
            break;
        case kFinish:
        case kExecute:
            take_over(*result);
            break;
        case kGiveUp:
            owner_.on_lookup_pending({.failure = Failure::kKeyLookupPending});
            break;
    }
}

void KeyLookup::take_over(const LookupGet::Result& result) {
    takes_over_ = blockage_.version;
    if (result.answer.kind == key_lookup::Answer::kFound) {
        found_ =
            key_lookup::completion_from(proof().proof().shape.value_or(filters::ResponseShape{}), result);
        const std::uint64_t bytes_max = request_.route->settings->idempotency->max_response.value;
        if (found_->response && found_->response->body.size() > bytes_max) found_->response.reset();
    }
    owner_.claim_again();
}

void KeyLookup::wait_until(Instant time) {
    request_.waits_for = WaitsFor::kLookup;
    loop().timers().schedule(wait_timer_, std::max(std::min(time, wait_end_), loop().now()));
}

void KeyLookup::on_wait_end() {
    const uv::Loop::Event event(loop());
    owner_.claim_again();
}

void KeyLookup::on_response(const idempotency::OwnerResponse& response,
                            const idempotency::StoredResponse* stored) const {
    if (can_be_looked_up()) {
        check_lookup(worker_, request_, subject_, response, stored);
    } else if (response.status / 100 == 2 && !proof().proof().is_off(loop().wall())) {
        // Only a success counts against the lookup, so that a client without credentials cannot affect it.
        if (unusable_answer_.kind == key_lookup::Answer::kDenied) proof().on_signed_request(loop().now());
        proof().on_unusable(unusable_answer_.text);
    }
}

void KeyLookup::stop() {
    get_.reset();
    loop().cancel(wait_timer_);
}

}  // namespace outrider::proxy
