// The base of a source that stands between a sink and an inner source. It passes every event on, so a
// subclass overrides only the events that it acts on. Its timer lets it start the inner source later.
#pragma once

#include "base/timer_wheel.h"
#include "proxy/request/request.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

class Relay : public ResponseSource, protected ResponseSink, protected Timer {
  public:
    Relay(const Ref<Request>& request, ResponseSink& sink) : request_(request), sink_(sink) {}

    void pause() override {
        if (inner_) inner_->pause();
    }
    void resume() override {
        if (inner_) inner_->resume();
    }
    void expire() override;

  protected:
    // Passes the request to `layer`. The sink may release this relay before the function returns.
    void start_inner(Layer& layer);
    // Releases the inner source, and keeps the body for the next one.
    void release_inner();

    void on_filters_passed() override { sink_.on_filters_passed(); }
    void on_local_response(const filters::LocalResponse& response) override {
        sink_.on_local_response(response);
    }
    void on_progress(Progress progress) override { sink_.on_progress(progress); }
    void on_informational(http::ResponseHead& head) override { sink_.on_informational(head); }
    void on_head(http::ResponseHead& head) override { sink_.on_head(head); }
    void on_body(std::span<const std::string_view> slices, SliceLifetime valid) override {
        sink_.on_body(slices, valid);
    }
    bool on_early_end(std::span<const http::Field> trailers) override { return sink_.on_early_end(trailers); }
    void on_end(std::span<const http::Field> trailers) override { sink_.on_end(trailers); }
    void on_failed(const Failed& failed) override { sink_.on_failed(failed); }
    bool blocked() const override { return sink_.blocked(); }
    std::size_t response_limit() const override { return sink_.response_limit(); }

    const Ref<Request> request_;
    ResponseSink& sink_;

  private:
    void leave() override { delete this; }
    // Called when the request times out without an inner source. It must cancel the timer.
    virtual void stop_waiting() = 0;

    ResponseHandle inner_;
};

inline void Relay::expire() {
    if (inner_) return inner_->expire();
    stop_waiting();
    on_failed({Failure::kRouteTimeout, {}, {}, request_->sent});
}

inline void Relay::start_inner(Layer& layer) {
    inner_ = layer.handle(request_, *this);
    inner_->start();
}

inline void Relay::release_inner() {
    inner_.reset();
    request_->body.undrop();
}

}  // namespace outrider::proxy
