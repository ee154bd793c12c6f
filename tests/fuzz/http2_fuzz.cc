// Sends a client's preface and then the input to an HTTP/2 server, over a real socket. The first byte chooses
// the size of the pieces.
//
// Properties: no header contains a line end, every body has its announced length, and every handler and byte
// is released.
#include <csignal>

#include <sys/socket.h>
#include <unistd.h>

#include "base/check.h"
#include "base/http2/server_connection.h"
#include "base/http_syntax.h"

namespace outrider {
namespace {

// Selects what the handler does after the response headers. The length of the request's target chooses the
// reaction, so the corpus depends on this order.
enum class Reaction : std::uint8_t {
    kEcho,
    kAlsoEcho,
    kPauseRequest,
    kDrainConnection,
    kKillConnection,
    kAbortStream,
    kSendLargeBody,
    kFinishEarly,
};
constexpr std::size_t kReactions = static_cast<std::size_t>(Reaction::kFinishEarly) + 1;

// Responds with the headers, the body and the trailers of the request.
class Echo final : public http::RequestHandler {
  public:
    Echo(http::AcceptedConnection& connection, http::ServerStream& stream)
        : connection_(connection), stream_(stream) {}

  private:
    void on_request() override {
        const http::RequestHead& head = stream_.request();
        require(!head.upgrade && !head.absolute_form, "a request has a path, and opens no tunnel");
        for (const http::FieldRef& f : head.all())
            check({head.name(f), head.value(f)});
        const auto reaction = static_cast<Reaction>(head.target().size() % kReactions);
        stream_.send_continue();
        stream_.start_response(200, "", http::Framing::kChunked, 0, http::HeadWriter::bound(head),
                               [&](http::HeadWriter& out) { out.fields(head); });

        switch (reaction) {
            case Reaction::kEcho:
            case Reaction::kAlsoEcho:
                break;
            case Reaction::kPauseRequest:
                stream_.read_disable_request();
                break;
            case Reaction::kDrainConnection:
                connection_.drain();
                break;
            case Reaction::kKillConnection:
                connection_.kill(http::AbortReason::kShutdown);
                return;
            case Reaction::kAbortStream:
                stream_.abort();
                return;
            case Reaction::kSendLargeBody:
                on_request_body(std::array<std::string_view, 1>{std::string(300'000, 'x')});
                break;
            case Reaction::kFinishEarly:
                stream_.finish();
                return;
        }
        if (stream_.request_complete()) stream_.finish();
    }
    void on_request_body(std::span<const std::string_view> slices) override {
        require(!has_length() || stream_.request_bytes() <= stream_.request().content_length,
                "a body is not too long");
        stream_.write_body(slices, /*stable=*/false);
    }
    void on_request_end(std::span<const http::Field> trailers) override {
        require(!has_length() || stream_.request_bytes() == stream_.request().content_length,
                "a body is not too short");
        for (const http::Field& f : trailers)
            check(f);
        stream_.finish(trailers);
    }
    void on_bad_request(int status, const char* reason) override {
        if (stream_.response_started()) {
            stream_.abort();
        } else {
            stream_.respond(status, reason, 0, [](http::HeadWriter&) {});
        }
    }
    void on_aborted(http::AbortReason) override {}
    void on_closed() override { delete this; }

    bool has_length() const { return stream_.request().framing == http::Framing::kLength; }
    static void check(const http::Field& f) {
        require(http::is_token(f.name) && http::is_field_text(f.value), "a field is one line");
    }

    http::AcceptedConnection& connection_;
    http::ServerStream& stream_;
};

class Run final : public http2::ServerHandler {
  public:
    Run(std::string_view input, std::size_t piece) : input_(input), piece_(piece) {
        loop_.budget().join(budget_);
        http::ServerLimits small;
        small.streams_max = 100;
        small.any_grpc_authority = true;
        small.parser = {
            .head_bytes_max = 1024, .fields_max = 8, .target_bytes_max = 64, .body_bytes_max = 512};
        small.header_timeout = std::chrono::hours(1);
        small.idle_timeout = std::chrono::hours(1);
        small.body_idle_timeout = std::chrono::hours(1);
        limits_ = std::make_shared<http::ServerLimits>(small);
        require(::socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends_) == 0, "sockets can be made");
        require(bool((new http::ServerConnection(loop_, *this, scratch()))->start(ends_[0])),
                "a socket is adopted");
        write({"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0", 33});
        loop_.post([this] { send_next_piece(); });
        loop_.run();
        ::close(ends_[1]);
        require(streams_ == 0 && loop_.budget().bytes() == 0, "every stream and byte is given back");
    }

  private:
    void write(std::string_view bytes) { ::send(ends_[1], bytes.data(), bytes.size(), 0); }
    void send_next_piece() {
        if (input_.empty()) {
            ::shutdown(ends_[1], SHUT_WR);
            return;
        }
        write(input_.substr(0, piece_));
        input_.remove_prefix(std::min(piece_, input_.size()));
        piece_ += piece_ / 8;  // keeps long inputs fast
        loop_.post([this] { send_next_piece(); });
    }

    const std::shared_ptr<const http::ServerLimits>& limits() const override { return limits_; }
    http::RequestHandler& new_handler(http::AcceptedConnection& connection,
                                      http::ServerStream& stream) override {
        return *new Echo(connection, stream);
    }
    void on_streams_changed(int change) override { streams_ += change; }
    void on_connection_replaced(http::AcceptedConnection&) override {}
    void on_connection_closed(http::AcceptedConnection& connection) override {
        delete &connection;
        loop_.stop();
    }

    Budget::Shared budget_{400'000, 1};
    uv::Loop loop_;
    std::shared_ptr<const http::ServerLimits> limits_;
    std::string_view input_;
    std::size_t piece_;
    int streams_ = 0;
    int ends_[2] = {};
};

}  // namespace
}  // namespace outrider

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    if (size == 0) return 0;
    std::signal(SIGPIPE, SIG_IGN);
    outrider::Run run({reinterpret_cast<const char*>(data) + 1, size - 1},
                      8 + std::size_t{data[0]} * data[0]);
    return 0;
}
