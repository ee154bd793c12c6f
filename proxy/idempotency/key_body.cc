#include "proxy/idempotency/key_body.h"

#include <algorithm>
#include <string>

#include "base/json/body_values.h"
#include "base/member_timer.h"
#include "base/units.h"
#include "filters/idempotency/key_in_body.h"
#include "proxy/layers/relay.h"
#include "proxy/layers/whole_body.h"

namespace outrider::proxy {

namespace {

class KeyBodyRequest final : public Relay, private WholeBody::Owner {
  public:
    KeyBodyRequest(Layer& layer, const Ref<Request>& request, ResponseSink& sink)
        : Relay(request, sink),
          layer_(layer),
          body_(*this, request, sink, size_max().value,
                settings().enforce ? WholeBody::WhenFull::kWait : WholeBody::WhenFull::kRefuse) {}

    void start() override {
        // The exchange starts its own timer only after the filters have run, so reading the body needs a
        // separate deadline.
        const Duration spent = loop().now() - request_->began;
        loop().schedule(body_deadline_,
                        std::max(request_->context.route->timeout_or_default() - spent, Duration(0)));
        // start() skips the body if its declared length is too large, but a vague type needs its first bytes.
        if (settings().mode == config::KeyMode::kRequest && filters::has_vague_type(received())) {
            body_.collect();
        } else {
            body_.start();
        }
    }

  private:
    const config::IdempotencySettings& settings() const { return *request_->context.idempotency_settings(); }
    Bytes size_max() const { return settings().max_request; }
    EncodedBody received() const { return filters::encoded_body(request_->head(), request_->body.text()); }

    void on_whole_body() override {
        stop_waiting();
        const std::string_view text = request_->body.text();

        // Other workers may be parsing too, so count the parser's memory until handle() returns. It counts
        // like unread input, so that nobody is evicted for memory that is about to be free again.
        const std::size_t parser_bytes = settings().content() ? 0 : memory_to_read(text);
        Budget& budget = loop().budget();
        UnreadCharge parser_charge;
        parser_charge.set(budget, parser_bytes);
        if (parser_bytes > BodyQueue::kSmallMax && budget.free_bytes() < 0) {
            parser_charge.clear();
            on_body_refused(/*too_large=*/false);
            return;
        }

        request_->context.body = &text;
        inner_ = layer_.handle(request_, *this);
        parser_charge.clear();
        inner_->start();
    }
    void on_body_refused(bool too_large) override {
        stop_waiting();

        // With content-based deduplication, the client has not asked for protection, so the request continues
        // without a key.
        if (settings().content()) {
            request_->context.key_outcome = filters::KeyOutcome::kUnprotected;
            start_inner(layer_);
            return;
        }

        if (too_large && !settings().require && (settings().webhook() || !filters::may_be_json(received()))) {
            request_->context.key_outcome = filters::KeyOutcome::kKeyless;
            request_->context.why_keyless = "the body is larger than max_request";
            start_inner(layer_);
            return;
        }

        if (!settings().enforce) {
            if (too_large) request_->context.key_outcome = filters::KeyOutcome::kTooLarge;
            request_->context.why_keyless = "the body could not be buffered";
            start_inner(layer_);
            return;
        }

        if (!too_large) {
            // The store was not involved, but the metric counts an exhausted memory budget like a full store.
            request_->context.key_outcome = filters::KeyOutcome::kStoreError;
            sink().on_failed({Failure::kBodyBudgetFull});
            return;
        }

        request_->context.key_outcome = filters::KeyOutcome::kTooLarge;
        sink().on_failed({Failure::kKeyBodyTooLarge,
                          "The body is larger than " + outrider::to_string(size_max()) +
                              ", this route's limit for a body that may hold an idempotency key."});
    }
    void stop_waiting() override {
        loop().cancel(body_deadline_);
        body_.stop();
    }
    void on_body_deadline() {
        if (settings().enforce) {
            expire();
        } else {
            on_body_refused(/*too_large=*/false);
        }
    }
    uv::TcpStream* splice_sink() override { return sink().splice_sink(); }

    Layer& layer_;
    WholeBody body_;
    MemberTimer<&KeyBodyRequest::on_body_deadline> body_deadline_{*this};
};

}  // namespace

ResponseHandle buffer_key_body(Layer& layer, const Ref<Request>& request, ResponseSink& sink) {
    return ResponseHandle(new KeyBodyRequest(layer, request, sink));
}

}  // namespace outrider::proxy
