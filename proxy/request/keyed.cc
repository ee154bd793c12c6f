#include "proxy/request/keyed.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/check.h"
#include "base/overloaded.h"
#include "base/units.h"
#include "filters/idempotency/rules/not_executed.h"
#include "proxy/request/kept_response.h"
#include "proxy/request/whole_body.h"
#include "proxy/worker.h"

namespace outrider::proxy {

using filters::KeyOutcome;

namespace {

constexpr Duration kConflictRetryAfter = std::chrono::seconds(1);
// A full store has room when its oldest key expires, in a day perhaps; an operator makes some sooner.
constexpr Duration kFullRetryAfterMax = std::chrono::minutes(1);

idempotency::Fingerprint fingerprint_of(const filters::Context& context) {
    const http::RequestHead& head = *context.request;
    std::optional<std::string_view> content_type;
    for (const http::FieldRef& f :
         head.all()) {  // also one that a filter has removed: it is as the client sent it
        if (f.id == http::FieldId::kContentType && !content_type) content_type = head.value(f);
    }
    std::string_view target = head.path_and_query();
    // No target has a line break.
    if (!context.ranges_field.empty()) target = context.arena->join({target, "\n", context.ranges_field});
    return {head.method_text(), target, content_type};
}

}  // namespace

// One request with a key. Its sink and the store hold it, each as long as it needs it.
class KeyedLayer::Keyed final : public RefCounted,
                                public ResponseSource,
                                private ResponseSink,
                                private WholeBody::Owner,
                                private idempotency::Claimant,
                                private Orphan {
  public:
    Keyed(KeyedLayer& layer, const Ref<Request>& request, ResponseSink& sink)
        : Orphan(layer.worker_),
          layer_(&layer),
          request_(request),
          sink_(&sink),
          held_by_sink_(this),
          body_in_(*this, request, sink, settings().max_request.value) {}

    void start() override { body_in_.start(); }
    void pause() override {
        if (inner_) inner_->pause();
    }
    void resume() override {
        if (inner_) inner_->resume();
    }
    void expire() override;

  private:
    enum class Stage : std::uint8_t {
        kBody,    // the request's body is coming in
        kAsking,  // the store was asked
        kOwner,   // to be forwarded; a report is owed
        kReport,  // the report is with the store
        kOver,    // the store owes nothing, and is owed nothing
    };
    const config::IdempotencySettings& settings() const { return *request_->route->settings->idempotency; }

    void leave() override;
    void on_whole_body() override;
    void on_body_refused(bool too_large) override;
    void on_verdict(const idempotency::Verdict& verdict) override;
    void on_settled(idempotency::Settled settled, bool durable) override;
    void on_orphan_expired() override { expire(); }
    void on_orphan_dropped() override { held_by_store_.reset(); }

    void forward(const idempotency::Forward& forward);
    void give_again(const idempotency::Replay& replay);
    void conflicts(const idempotency::Conflict& conflict);
    void without_store(Failure failure, Duration retry_after);
    void tell(const Failed& failed);
    void refuse(KeyOutcome outcome, Failure failure, std::string detail = {}, Duration retry_after = {});
    idempotency::Report outcome() const;
    void report(idempotency::Report report);

    void on_informational(http::ResponseHead& head) override {
        if (sink_ != nullptr) sink_->on_informational(head);
    }
    void on_head(http::ResponseHead& head) override;
    void on_body(std::span<const std::string_view> slices, Until valid) override;
    void on_end(std::span<const http::Field> trailers) override;
    void on_failed(const Failed& failed) override;
    bool blocked() const override { return streaming_ && sink_ != nullptr && sink_->blocked(); }
    std::size_t response_limit() const override { return uv::TcpStream::kRead; }
    void stream();
    void stream_body(std::span<const std::string_view> slices);

    const Ref<KeyedLayer> layer_;
    const Ref<Request> request_;
    ResponseSink* sink_;  // null: it has left, or has heard the end
    Ref<Keyed> held_by_sink_;
    Ref<Keyed> held_by_store_;  // from a question or a claim until the store has said all
    WholeBody body_in_;
    Stage stage_ = Stage::kBody;
    idempotency::Owner owner_;
    Pending inner_;  // from the verdict on

    // The response, until it is recorded.
    int status_ = 0;
    bool retry_after_ = false;         // it has this field
    bool in_flight_upstream_ = false;  // the next sidecar's 409
    std::optional<grpc::Code> code_;   // of a gRPC call
    std::string head_;                 // http::kept_head()
    std::string body_;
    std::shared_ptr<const idempotency::StoredResponse> record_;  // of the two, when it is whole
    std::optional<std::uint64_t> length_;                        // of its body, if the upstream said it
    bool streaming_ = false;  // above max_response: it goes to the client as it comes, all but its last byte
    std::optional<char> last_;           // that one
    std::vector<http::Field> trailers_;  // of a streamed response; in the request's arena
    bool head_too_large_ = false;        // or the trailers: neither recorded nor streamed
    std::optional<Failed> failed_;       // what the client hears in place of a response
};

Pending KeyedLayer::ask(const Ref<Request>& request, ResponseSink& sink) {
    if (!request->context.key) return next_->ask(request, sink);
    return Pending(new Keyed(*this, request, sink));
}

// ---- before it is forwarded -------------------------------------------------------------------------------------------

void KeyedLayer::Keyed::on_whole_body() {
    idempotency::Fingerprint fingerprint = fingerprint_of(request_->context);
    fingerprint.body(request_->body.text());
    stage_ = Stage::kAsking;
    held_by_store_ = Ref<Keyed>(this);
    const filters::IdempotencyKey& key = *request_->context.key;
    const idempotency::Digest print = fingerprint.finish();
    const idempotency::Digest operation =
        idempotency::operation_digest(key.shared, print, request_->context.partition_field);
    layer_->store_.arrive(*this, {key.names.key, print, operation, key.names.former_key},
                          request_->route->idempotency->policy, layer_->worker_.loop().now());
}

void KeyedLayer::Keyed::on_body_refused(bool too_large) {
    if (!too_large) {
        refuse(KeyOutcome::kStoreError, Failure::kKeyBodiesHeld);
        return;
    }
    refuse(KeyOutcome::kTooLarge, Failure::kKeyBodyTooLarge,
           "The body is larger than " + outrider::to_string(settings().max_request) +
               ", the most that a request with an idempotency key may have here.");
}

void KeyedLayer::Keyed::refuse(KeyOutcome outcome, Failure failure, std::string detail,
                               Duration retry_after) {
    stage_ = Stage::kOver;
    request_->context.key_outcome = outcome;
    tell({failure, std::move(detail), retry_after, false});
}

void KeyedLayer::Keyed::tell(const Failed& failed) {
    std::exchange(sink_, nullptr)->on_failed(failed);
}

void KeyedLayer::Keyed::on_verdict(const idempotency::Verdict& verdict) {
    const Ref<Keyed> self = std::move(held_by_store_);
    stage_ = Stage::kOver;
    if (sink_ == nullptr) {
        if (const auto* forward = std::get_if<idempotency::Forward>(&verdict)) {
            owner_ = forward->owner;
            report(idempotency::Released{});
        }
        return;
    }
    std::visit(
        Overloaded{
            [&](const idempotency::Forward& allowed) { forward(allowed); },
            [&](const idempotency::Replay& replay) { give_again(replay); },
            [&](const idempotency::Conflict& conflict) { conflicts(conflict); },
            [&](const idempotency::Mismatch&) { refuse(KeyOutcome::kMismatch, Failure::kKeyReused); },
            [&](const idempotency::OtherCredentials&) {
                refuse(KeyOutcome::kOtherCredentials, Failure::kKeyOtherCredentials);
            },
            [&](const idempotency::OutcomeUnknown& unknown) {
                // The refusal names the digest under which an operator finds the key.
                idempotency::KeyNames& names = request_->context.key->names;
                if (unknown.former_key) names.key = *names.former_key;
                refuse(KeyOutcome::kUnknown, unknown.why == idempotency::UnknownWhy::kCut
                                                 ? Failure::kKeyUnknownCut
                                                 : Failure::kKeyUnknownLost);
            },
            [&](const idempotency::StoreFull& full) {
                without_store(Failure::kKeyStoreFull,
                              std::min(full.room_at - layer_->worker_.loop().now(), kFullRetryAfterMax));
            },
            [&](const idempotency::StoreFailed&) {
                without_store(Failure::kKeyStoreFailed, kConflictRetryAfter);
            },
            [&](const idempotency::Unprotected&) { without_store(Failure::kKeyStoreFailed, Duration(0)); },
            [&](const idempotency::Wait&) { require(false, "a store parks who has to wait"); },
        },
        verdict);
}

void KeyedLayer::Keyed::forward(const idempotency::Forward& allowed) {
    stage_ = Stage::kOwner;
    held_by_store_ = Ref<Keyed>(this);
    owner_ = allowed.owner;
    request_->context.key_outcome = KeyOutcome::kFirst;
    request_->careful = true;
    request_->lease_end = allowed.lease_end;
    inner_ = layer_->next_->ask(request_, *this);
    inner_->start();
}

// The route says that then the request goes on, as one without a key.
void KeyedLayer::Keyed::without_store(Failure failure, Duration retry_after) {
    if (settings().on_store_error == config::OnStoreError::kReject) {
        refuse(KeyOutcome::kStoreError, failure, {}, retry_after);
        return;
    }
    request_->context.key_outcome = KeyOutcome::kUnprotected;
    request_->context.flags.set(filters::Flag::kIS);
    inner_ = layer_->next_->ask(request_, *sink_);
    inner_->start();
}

void KeyedLayer::Keyed::conflicts(const idempotency::Conflict& conflict) {
    Failure failure = Failure::kKeyInFlight;
    if (conflict.why == idempotency::ConflictWhy::kWaitedTooLong) failure = Failure::kKeyWaitedTooLong;
    if (conflict.why == idempotency::ConflictWhy::kDoneNotReplayable) failure = Failure::kKeyDone;
    std::string detail;
    if (failure == Failure::kKeyDone) {
        detail = "The first request with this key was done with status " + std::to_string(conflict.status) +
                 "; its answer was not kept: it was too large, or the store had no room for it. Look the "
                 "operation up; do not use a new key.";
    }
    refuse(KeyOutcome::kConflict, failure, std::move(detail), kConflictRetryAfter);
}

void KeyedLayer::Keyed::give_again(const idempotency::Replay& replay) {
    http::KeptHead kept;
    if (!kept.parse(replay.response->headers, replay.status)) {
        conflicts({idempotency::ConflictWhy::kDoneNotReplayable, replay.status});
        return;
    }
    request_->context.key_outcome = waited ? KeyOutcome::kWaited : KeyOutcome::kReplayed;
    request_->context.flags.set(filters::Flag::kIR);
    request_->context.response_fields.add("Idempotent-Replayed", "true");
    for (http::FieldRef& f : kept.head().all())
        f.dropped |= iequals(kept.head().name(f), "Idempotent-Replayed");
    const std::shared_ptr<const idempotency::StoredResponse> response = replay.response;
    tell_kept(*std::exchange(sink_, nullptr), kept, response->body, has_no_body(*request_, replay.status));
}

// ---- the response of the first ----------------------------------------------------------------------------------------

void KeyedLayer::Keyed::on_head(http::ResponseHead& head) {
    for (http::FieldRef& f : head.all())
        f.dropped |= f.id == http::FieldId::kTrailer;  // only those of gRPC are recorded
    status_ = head.status;
    retry_after_ = head.find("Retry-After") != nullptr;
    in_flight_upstream_ = head.status == 409 && proxy_asks_for_retry(head);
    if (request_->context.grpc) code_ = grpc::code_of(head);
    if (head.framing == http::Framing::kLength) {
        length_ = head.content_length;
        if (head.content_length <= settings().max_response.value) body_.reserve(head.content_length);
    }
    head_ = http::kept_head(head);
    if (head_.size() <= settings().max_response.value) return;
    // Without a body its head is all of it, and waits for the record like any last byte.
    head_too_large_ = code_ || has_no_body(*request_, head.status);
    if (!head_too_large_) stream();
}

void KeyedLayer::Keyed::on_body(std::span<const std::string_view> slices, Until) {
    if (!streaming_) {
        std::size_t more = 0;
        for (const std::string_view s : slices)
            more += s.size();
        if (head_.size() + body_.size() + more <= settings().max_response.value &&
            request_->reserve_bytes(more)) {
            for (const std::string_view s : slices)
                body_.append(s);
            return;
        }
        stream();
    }
    stream_body(slices);
}

// Too large to be kept: what has come so far goes out now.
void KeyedLayer::Keyed::stream() {
    streaming_ = true;
    const std::string body = std::exchange(body_, {});
    request_->release_bytes(body.size());
    if (sink_ == nullptr) return;
    http::KeptHead kept;
    require(kept.parse(head_, status_), "a head that was just kept can be read");
    kept.head().framing = length_ ? http::Framing::kLength : http::Framing::kUntilClose;
    kept.head().content_length = length_.value_or(0);
    sink_->on_head(kept.head());
    const std::string_view piece = body;
    stream_body({&piece, 1});
}

// All but the last byte.
void KeyedLayer::Keyed::stream_body(std::span<const std::string_view> slices) {
    for (const std::string_view s : slices) {
        if (s.empty()) continue;
        const char before = last_.value_or('\0');
        const std::string_view pieces[] = {{&before, last_ ? 1U : 0U}, s.substr(0, s.size() - 1)};
        last_ = s.back();
        if (sink_ != nullptr) sink_->on_body(pieces, Until::kReturn);
    }
}

void KeyedLayer::Keyed::on_end(std::span<const http::Field> trailers) {
    if (request_->context.grpc && !code_) {
        code_ = grpc::code_of(trailers);
        http::keep_trailers(head_, trailers);
        head_too_large_ = head_.size() + body_.size() > settings().max_response.value;
    }
    if (streaming_) {
        for (const http::Field& f : trailers)
            trailers_.push_back({request_->arena.copy(f.name), request_->arena.copy(f.value)});
    } else {
        if (!length_) body_.shrink_to_fit();  // it may stay for as long as the key's window
        record_ = std::make_shared<const idempotency::StoredResponse>(
            idempotency::StoredResponse{std::move(head_), std::move(body_)});
    }
    report(outcome());
}

// What a whole response means for the key.
idempotency::Report KeyedLayer::Keyed::outcome() const {
    // The next sidecar guards this key, and only a retry can fetch the response from there.
    if (in_flight_upstream_ && request_->route->settings->upstream_deduplicates)
        return idempotency::Released{};
    const bool only_attempt = !request_->other_attempt_sent;
    if (request_->not_executed(status_, retry_after_, code_)) {
        // The refusal says nothing about another attempt, and a replay of it would hide that attempt.
        return only_attempt ? idempotency::Report(idempotency::Released{}) : idempotency::Cut{};
    }
    // A server's library sends these two codes while its handler may still be at work.
    if (code_ == grpc::Code::kDeadlineExceeded || code_ == grpc::Code::kCanceled) return idempotency::Cut{};
    const int counted = code_ ? grpc::status_for(*code_) : status_;
    idempotency::Answer answer;
    if (!head_too_large_) answer.response = record_;
    // A replay needs the status of the head. Otherwise report the HTTP status that the gRPC code maps to.
    answer.status = static_cast<std::uint16_t>(answer.response ? status_ : counted);
    answer.rejected = only_attempt && idempotency::is_rejection(counted);
    return idempotency::Answered{std::move(answer)};
}

// The store hears of it first. Only a client that has a part of the response already sees at once that it is cut.
void KeyedLayer::Keyed::on_failed(const Failed& failed) {
    failed_ = failed;
    failed.may_have_executed ? report(idempotency::Cut{}) : report(idempotency::Released{});
    if (streaming_ && sink_ != nullptr) tell(*failed_);
}

void KeyedLayer::Keyed::report(idempotency::Report report) {
    stage_ = Stage::kReport;
    held_by_store_ = Ref<Keyed>(this);
    layer_->store_.settle(*this, request_->context.key->names.key, owner_, std::move(report));
}

void KeyedLayer::Keyed::on_settled(idempotency::Settled, bool durable) {
    const Ref<Keyed> self = std::move(held_by_store_);
    stage_ = Stage::kOver;
    if (!durable) request_->context.flags.set(filters::Flag::kIS);
    if (sink_ == nullptr) return;
    if (failed_) {
        tell(*failed_);
    } else if (streaming_) {
        if (last_) {
            const std::string_view last(&*last_, 1);
            sink_->on_body({&last, 1}, Until::kReturn);
        }
        std::exchange(sink_, nullptr)->on_end(trailers_);
    } else {
        http::KeptHead kept;
        require(kept.parse(record_->headers, status_), "a head that was just kept can be read");
        tell_kept(*std::exchange(sink_, nullptr), kept, record_->body, has_no_body(*request_, status_));
    }
}

// ---- ends -------------------------------------------------------------------------------------------------------------

void KeyedLayer::Keyed::expire() {
    if (inner_) {
        if (stage_ != Stage::kReport) inner_->expire();
    } else if (sink_ != nullptr) {
        if (stage_ == Stage::kAsking) layer_->store_.leave(*this);
        tell({Failure::kRouteTimeout, {}, {}, false});
    }
}

void KeyedLayer::Keyed::leave() {
    const Ref<Keyed> self = std::move(held_by_sink_);
    const bool had_its_end = std::exchange(sink_, nullptr) == nullptr;
    body_in_.stop();
    if (!held_by_store_) {
        inner_.reset();
        return;
    }
    // What the key stands for is done all the same.
    orphaned(stage_ == Stage::kOwner ? request_->time_left(layer_->worker_.loop().now()) : std::nullopt);
    if (stage_ == Stage::kOwner) inner_->resume();
    if (stage_ == Stage::kAsking && !had_its_end) layer_->store_.leave(*this);
}

}  // namespace outrider::proxy
