#include "proxy/request/response.h"

#include "base/uv/tcp_stream.h"

namespace outrider::proxy {

ResponseSink& ResponseSource::null_sink() {
    struct NullSink final : ResponseSink {
        void on_informational(http::ResponseHead&) override {}
        void on_head(http::ResponseHead&) override {}
        void on_body(std::span<const std::string_view>, SliceLifetime) override {}
        void on_end(std::span<const http::Field>) override {}
        void on_failed(const Failed&) override {}
        std::size_t response_limit() const override { return uv::TcpStream::kRead; }
    };
    static NullSink ignoring;
    return ignoring;
}

}  // namespace outrider::proxy
