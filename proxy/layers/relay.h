// Relay is the base class for a layer's state for one request. A relay is the source for the sink above it,
// and the sink for the "inner" source below it (proxy/request/response.h). It passes every event on, so a
// subclass overrides only the events that it acts on.
#pragma once

#include "proxy/request/request.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

class Relay : public ResponseSource, protected ResponseSink {
  public:
    Relay(const Ref<Request>& request, ResponseSink& sink)
        : ResponseSource(request->loop(), sink), request_(request) {}

    void read_disable() override {
        if (inner_) inner_->read_disable();
    }
    void read_enable() override {
        if (inner_) inner_->read_enable();
    }
    void resume_sending() override {
        if (inner_) inner_->resume_sending();
    }

    // Passes the timeout to the inner source. Without an inner source, the request fails with kRouteTimeout.
    void expire() override;

  protected:
    // Passes the request to `layer`, which may deliver the whole response at once.
    void start_inner(Layer& layer);

    // Releases the inner source, and keeps the body for the next one.
    void release_inner();

    // Calls stop_waiting(), and releases the inner source. An override must call this function.
    void cancel() override;

    void on_filters_passed() override { sink().on_filters_passed(); }
    void on_local_response(const filters::LocalResponse& response) override {
        sink().on_local_response(response);
    }
    void on_progress(Progress progress) override { sink().on_progress(progress); }
    bool prepare_to_send(SendTime when) override { return sink().prepare_to_send(when); }
    void on_informational(http::ResponseHead& head) override { sink().on_informational(head); }
    void on_head(http::ResponseHead& head) override { sink().on_head(head); }
    void on_body(std::span<const std::string_view> slices, SliceLifetime valid) override {
        sink().on_body(slices, valid);
    }
    bool on_early_end(std::span<const http::Field> trailers) override {
        return sink().on_early_end(trailers);
    }
    void on_end(std::span<const http::Field> trailers) override { sink().on_end(trailers); }
    void on_failed(const Failed& failed) override { sink().on_failed(failed); }
    void on_overdue(const Failed& failed) override { sink().on_overdue(failed); }
    std::size_t response_limit() const override { return sink().response_limit(); }

    const Ref<Request> request_;

    // This is null before start_inner(), and after a release.
    ResponseHandle inner_;

  private:
    // A subclass must cancel its timers and other waits here. This runs on a cancel, and when the request
    // times out without an inner source.
    virtual void stop_waiting() {}
};

inline void Relay::expire() {
    if (inner_) {
        inner_->expire();
        return;
    }
    stop_waiting();
    on_failed({.failure = Failure::kRouteTimeout, .may_have_executed = request_->sent});
}

inline void Relay::cancel() {
    stop_waiting();
    inner_.reset();
}

inline void Relay::start_inner(Layer& layer) {
    inner_ = layer.handle(request_, *this);
    inner_->start();
}

inline void Relay::release_inner() {
    inner_.reset();
    request_->body.stop_discarding();
}

}  // namespace outrider::proxy
