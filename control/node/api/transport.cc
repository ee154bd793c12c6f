#include "control/node/api/transport.h"

#include <optional>
#include <string>

#include "base/http/date.h"
#include "base/http/grpc.h"

namespace outrider::node {
namespace {

// These reserve space in the response headers for the header names and their fixed values.
constexpr std::size_t kPlainHeadOverheadBytes = 64;
constexpr std::size_t kGrpcHeadOverheadBytes = 128;

class JsonTransport final : public Transport {
  public:
    using Transport::Transport;

    api::Encoding encoding() const override { return api::Encoding::kJson; }

    void respond(const api::HttpResponse& response) override {
        send_head(response.status, http::Framing::kLength, response.body.size(), response.content_type);
        send_body(response.body);
        client_.finish();
    }

    void write(std::string_view message) override {
        if (!client_.response_started())
            send_head(200, http::Framing::kChunked, /*length=*/0, "application/json");
        send_body(message);
    }

    void end(const api::HttpResponse& last) override {
        const bool failed = last.code != api::Code::kOk;
        if (failed && !client_.response_started()) {
            respond(last);
            return;
        }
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
        if (client_.response_started()) {
            client_.finish(trailers);
            return;
        }

        // A response without messages has its status in the headers, which gRPC calls Trailers-Only.
        client_.start_response(200, "OK", http::Framing::kNone, 0, message.size() + kGrpcHeadOverheadBytes,
                               [&](http::HeadWriter& out) {
                                   out.field("Content-Type", grpc::kContentType);
                                   for (const http::Field& field : trailers)
                                       out.field(field.name, field.value);
                               });
        client_.finish();
    }

    void write(std::string_view message) override {
        if (!client_.response_started())
            send_head(200, http::Framing::kChunked, /*length=*/0, grpc::kContentType);
        send_body(message);
    }

    void end(const api::HttpResponse& last) override { respond(last); }

    // gRPC always sends the HTTP status 200, even for an error. Return the error's own status instead, so
    // that the metrics count the error.
    int status() const override { return status_.value_or(client_.response_status()); }

  private:
    std::optional<int> status_;
};

}  // namespace

void Transport::send_head(int status, http::Framing body, std::uint64_t length,
                          std::string_view content_type) {
    client_.start_response(status, http::reason_phrase(status), body, length,
                           content_type.size() + http::kDateBytes + kPlainHeadOverheadBytes,
                           [&](http::HeadWriter& out) {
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

}  // namespace outrider::node
