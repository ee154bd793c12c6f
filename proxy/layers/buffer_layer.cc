#include "proxy/layers/buffer_layer.h"

#include "proxy/layers/relay.h"
#include "proxy/layers/whole_body.h"

namespace outrider::proxy {

namespace {

class BufferedRequest final : public Relay, private WholeBody::Owner {
  public:
    BufferedRequest(Layer& next, const Ref<Request>& request, ResponseSink& sink)
        : Relay(request, sink),
          next_(next),
          body_(*this, request, sink, request->route->settings->buffer_body.value,
                WholeBody::WhenFull::kRefuse) {}

    void start() override { body_.collect(); }

  private:
    void on_whole_body() override { start_inner(next_); }
    void on_body_refused(bool) override { start_inner(next_); }
    void stop_waiting() override { body_.stop(); }
    uv::TcpStream* splice_sink() override { return sink().splice_sink(); }

    Layer& next_;
    WholeBody body_;
};

}  // namespace

ResponseHandle BufferLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    // Do not buffer a request that another member of the leadership group has forwarded, because that member
    // has already buffered it. Also, reading the body here would send the go-ahead too early. The go-ahead is
    // the 102 response that asks the member for the rest of the body (request_body.h). It makes the member
    // discard its copy of the body, which it might still need to resend the request.
    if (request->context.from_member) return next_->handle(request, sink);
    if (request->body.complete() || request->context.grpc || request->head().upgrade)
        return next_->handle(request, sink);
    return ResponseHandle(new BufferedRequest(*next_, request, sink));
}

}  // namespace outrider::proxy
