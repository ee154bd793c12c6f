#include "control/node/api/transport.h"

#include <optional>
#include <string>

#include "base/http/date.h"
#include "base/http/grpc.h"
#include "control/api/websocket.h"

namespace outrider::node {
namespace {

class JsonTransport : public Transport {
  public:
    using Transport::Transport;

    api::Encoding encoding() const override { return api::Encoding::kJson; }

    void respond(const api::HttpResponse& response) override {
        send_head(response.status, http::Framing::kLength, response.body.size(), response.content_type);
        send_body(response.body);
        client_.finish();
    }

    void write(std::string_view message) override {
        if (!client_.response_started()) send_head(200, http::Framing::kChunked, 0, "application/json");
        send_body(message);
    }

    void end(const api::HttpResponse& last) override {
        const bool failed = last.code != api::Code::kOk;
        if (failed && !client_.response_started()) return respond(last);
        if (failed) write(last.body + "\n");
        if (!client_.response_started()) write({});
        client_.finish();
    }
};

class GrpcTransport final : public Transport {
  public:
    using Transport::Transport;

    api::Encoding encoding() const override { return api::Encoding::kGrpc; }

    void respond(const api::HttpResponse& response) override {
        if (response.code == api::Code::kOk) write(response.body);
        const std::string message = grpc::percent_encoded(response.error);
        const http::Field trailers[] = {{"grpc-status", grpc::code_text(response.code)},
                                        {"grpc-message", message}};
        status_ = response.status;
        if (client_.response_started()) return client_.finish(trailers);
        // Trailers-Only: the head ends the stream.
        client_.start_response(200, "OK", http::Framing::kNone, 0, message.size() + 128,
                               [&](http::HeadWriter& out) {
                                   out.field("Content-Type", grpc::kContentType);
                                   for (const http::Field& field : trailers)
                                       out.field(field.name, field.value);
                               });
        client_.finish();
    }

    void write(std::string_view message) override {
        if (!client_.response_started()) send_head(200, http::Framing::kChunked, 0, grpc::kContentType);
        send_body(message);
    }

    void end(const api::HttpResponse& last) override { respond(last); }

    // On the wire the status is always 200, which would hide errors from the metrics.
    int status() const override { return status_.value_or(client_.response_status()); }

  private:
    std::optional<int> status_;
};

class WebSocketTransport final : public JsonTransport {
  public:
    using JsonTransport::JsonTransport;

    bool upgrade() override {
        const std::string accept = api::websocket_accept(client_.request().value_of("Sec-WebSocket-Key"));
        client_.start_response(101, http::reason_phrase(101), http::Framing::kNone, 0, accept.size() + 160,
                               [&](http::HeadWriter& out) {
                                   out.field("Upgrade", "websocket");
                                   out.field("Sec-WebSocket-Accept", accept);
                                   out.field("Date", http::http_date(loop_.wall().unix_seconds()));
                               });
        client_.start_tunnel();
        return true;
    }

    bool read(std::span<const std::string_view> slices, api::MessageSplitter& messages) override {
        for (const std::string_view slice : slices)
            reader_.add(slice);
        while (true) {
            auto next = reader_.next();
            if (!next) {
                close_code_ = api::kWebSocketProtocolError;
                return false;
            }
            if (!*next) return true;
            const api::WebSocketMessage& message = **next;
            if (message.kind == api::WebSocketKind::kClose) return false;
            if (message.kind == api::WebSocketKind::kPing)
                send_frame(api::WebSocketKind::kPong, message.payload);
            else if (message.kind != api::WebSocketKind::kPong)
                messages.add(message.payload);
        }
    }

    bool read_end() override {
        close_code_.reset();
        return false;
    }

    std::size_t buffered() const override { return reader_.pending(); }

    void write(std::string_view message) override {
        if (message.ends_with('\n')) message.remove_suffix(1);
        send_frame(api::WebSocketKind::kText, message);
    }

    void end(const api::HttpResponse& last) override {
        if (last.code != api::Code::kOk) send_frame(api::WebSocketKind::kText, last.body);
        if (close_code_) send_frame(api::WebSocketKind::kClose, *close_code_);
        client_.finish();
    }

  private:
    void send_frame(api::WebSocketKind kind, std::string_view payload) {
        send_body(api::websocket_frame(kind, payload));
    }

    api::WebSocketReader reader_;
    // A client that has closed its connection gets no Close frame.
    std::optional<std::string_view> close_code_ = api::kWebSocketNormal;
};

}  // namespace

bool Transport::read(std::span<const std::string_view> slices, api::MessageSplitter& messages) {
    for (const std::string_view slice : slices)
        messages.add(slice);
    return true;
}

void Transport::send_head(int status, http::Framing body, std::uint64_t length,
                          std::string_view content_type) {
    client_.start_response(status, http::reason_phrase(status), body, length,
                           content_type.size() + http::kDateBytes + 64, [&](http::HeadWriter& out) {
                               out.field("Content-Type", content_type);
                               out.field("Date", http::http_date(loop_.wall().unix_seconds()));
                           });
}

std::unique_ptr<Transport> json_transport(uv::Loop& loop, http::ServerStream& client) {
    return std::make_unique<JsonTransport>(loop, client);
}

std::unique_ptr<Transport> grpc_transport(uv::Loop& loop, http::ServerStream& client) {
    return std::make_unique<GrpcTransport>(loop, client);
}

std::unique_ptr<Transport> websocket_transport(uv::Loop& loop, http::ServerStream& client) {
    return std::make_unique<WebSocketTransport>(loop, client);
}

}  // namespace outrider::node
