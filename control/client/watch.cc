#include "control/client/watch.h"

#include "base/http1/client_connection.h"
#include "control/api/errors.h"

namespace outrider::client {
namespace {

constexpr std::size_t kRefusalBytesMax = 64 * 1024;
constexpr Duration kCreateTimeout = std::chrono::seconds(2);  // includes TCP and TLS handshakes

}  // namespace

// Runs one stream on its own connection. The connection owns the Stream, and outlives the watch by one loop
// turn.
class Watch::Stream final : public http::ClientOwner, public http::ClientHandler {
  public:
    explicit Stream(Watch& watch) : watch_(&watch), reader_(watch.options_.message_bytes_max) {}

    void open(const uv::SocketAddress& to, Duration connect_timeout, std::string request) {
        request_ = std::move(request);
        connection_ = new http::ClientConnection(watch_->client_.loop(), *this, limits_, scratch_);
        connection_->bind(*this, {});
        connection_->open(to, connect_timeout, watch_->client_.tls_for(watch_->endpoint_));
    }
    // Detaches the stream from the watch.
    void abandon() {
        watch_ = nullptr;
        if (!gone_) connection_->abandon();
    }

  private:
    void on_connected() override {
        connection_->write_copy(request_);
        connection_->request_finished();
        connection_->keep_alive();
    }
    void on_response_head(http::ResponseHead& head) override {
        if (head.status >= 200) status_ = head.status;
    }
    void on_response_body(std::span<const std::string_view> slices) override {
        for (const std::string_view s : slices) {
            if (watch_ == nullptr) return;
            if (status_ == 200) {
                take(s);
            } else if (refusal_.size() + s.size() <= kRefusalBytesMax) {
                refusal_.append(s);
            }
        }
    }
    void take(std::string_view bytes) {
        reader_.add(bytes);
        while (watch_ != nullptr) {
            const auto line = reader_.next();
            if (!line) {
                fail(line.error());
                return;
            }
            if (!*line) return;
            watch_->on_stream_line(**line);  // may reset watch_
        }
    }
    void on_response_end(std::span<const http::Field>) override {
        if (watch_ == nullptr) return;
        fail(status_ == 200 ? "the server ended the stream" : refusal_from(status_, refusal_).message());
    }
    void on_failed(const http::ClientFailure& failure) override {
        if (watch_ != nullptr) fail(failure.reason);
    }
    void fail(const std::string& reason) { watch_->on_stream_closed(reason); }

    void on_connection_idle(http::ClientConnection& connection) override { connection.abandon(); }
    void on_connection_gone(http::ClientConnection&) override { gone_ = true; }
    void on_connection_closed(http::ClientConnection& connection) override {
        delete &connection;
        delete this;
    }

    Watch* watch_;
    StreamReader reader_;
    http::ParserLimits limits_;
    http::ParserScratch scratch_;
    http::ClientConnection* connection_ = nullptr;
    std::string request_;
    std::string refusal_;
    int status_ = 0;
    bool gone_ = false;
};

Watch::Watch(Client& client, WatchOptions options, OnUpdate on_update, OnError on_error)
    : client_(client),
      options_(std::move(options)),
      on_update_(std::make_shared<const OnUpdate>(std::move(on_update))),
      on_error_(std::move(on_error)),
      cursor_(options_.cursor),
      backoff_(client.options().backoff) {
    client_.loop().schedule(*this, Duration(0));
}

Watch::~Watch() {
    alive_.reset();
    if (call_ != 0) client_.cancel(call_);
    drop_stream();
}

void Watch::step() {
    if (cursor_.want() == WatchCursor::Want::kWatch) {
        open_stream();
    } else {
        read();
    }
}

void Watch::on_timeout(Instant) {
    const uv::Loop::Event event(client_.loop());
    switch (phase_) {
        case Phase::kBackoff:
            step();
            break;
        case Phase::kStreaming:
            created_ ? check() : on_stream_closed("the watch was not confirmed in time");
            break;
        case Phase::kReading:
        case Phase::kResolving:
            break;
    }
}

void Watch::reset_backoff() {
    first_try_ = true;
    backoff_.reset();
}

// The first failure after a success is retried at once, on another endpoint.
void Watch::retry_later(const std::string& reason) {
    drop_stream();
    cursor_.on_disconnected();
    phase_ = Phase::kBackoff;
    const Duration wait = first_try_ ? Duration(0) : backoff_.next(client_.picker().random());
    first_try_ = false;
    client_.loop().schedule(*this, wait);
    if (on_error_) on_error_(reason);
}

// ---- reading ----

void Watch::read() {
    phase_ = Phase::kReading;
    call_ = client_.call(cursor_.read_request(), {.timeout = options_.check_timeout},
                         [this](const Reply<v3::RangeResponse>& reply) {
                             call_ = 0;
                             on_read(reply);
                         });
}

void Watch::on_read(const Reply<v3::RangeResponse>& reply) {
    if (reply.outcome == Outcome::kRefused &&
        reply.reason == api::problem_of(store::Status::kCompacted).text) {
        cursor_.on_read_compacted();  // restart from the first page
        retry_later(reply.reason);
        return;
    }
    if (!reply.ok()) {
        retry_later(reply.reason);
        return;
    }
    const std::weak_ptr<bool> alive = alive_;
    const auto taken =
        cursor_.on_read(reply.body, [call = on_update_](const WatchUpdate& update) { (*call)(update); });
    if (alive.expired()) return;
    if (!taken) {
        retry_later(reply.endpoint + ": " + taken.error());
        return;
    }
    step();
}

// ---- the stream ----

void Watch::open_stream() {
    const Instant now = client_.loop().now();
    const EndpointPicker::Pick pick = client_.picker().pick(now);
    if (pick.not_before > now) {
        phase_ = Phase::kBackoff;
        client_.loop().schedule(*this, pick.not_before - now);
        return;
    }
    phase_ = Phase::kResolving;
    endpoint_ = pick.index;
    client_.find_address(endpoint_,
                         [this, alive = std::weak_ptr<bool>(alive_)](const Result<uv::SocketAddress>& found) {
                             if (alive.expired()) return;
                             const uv::Loop::Event event(client_.loop());
                             connect(found);
                         });
}

void Watch::connect(const Result<uv::SocketAddress>& address) {
    if (!address) {
        client_.picker().failed(endpoint_, client_.loop().now());
        retry_later(address.error());
        return;
    }
    phase_ = Phase::kStreaming;
    ++streams_;
    const std::string body = to_json(cursor_.watch_request());
    std::string request =
        std::string("POST ") + kWatchPath + " HTTP/1.1\r\nHost: " + client_.options().endpoints[endpoint_] +
        "\r\nContent-Type: application/json\r\nContent-Length: " + std::to_string(body.size()) + "\r\n\r\n" +
        body;
    stream_ = new Stream(*this);
    stream_->open(*address, client_.options().connect_timeout, std::move(request));
    client_.loop().schedule(*this, kCreateTimeout);
}

void Watch::drop_stream() {
    created_ = false;
    if (Stream* stream = std::exchange(stream_, nullptr)) stream->abandon();
    if (call_ != 0) client_.cancel(std::exchange(call_, 0));
    client_.loop().cancel(*this);
}

void Watch::on_stream_closed(const std::string& reason) {
    client_.picker().failed(endpoint_, client_.loop().now());
    retry_later(client_.options().endpoints[endpoint_] + ": " + reason);
}

void Watch::on_stream_line(std::string_view text) {
    v3::WatchLine line;
    if (!from_json(text, line) || (!line.has_result() && !line.has_error())) {
        on_stream_closed("the endpoint sent an invalid message on the stream");
        return;
    }
    if (line.has_error()) {
        on_stream_closed(line.error().message());
        return;
    }
    if (call_ == 0) client_.loop().schedule(*this, options_.check_interval);
    const std::weak_ptr<bool> alive = alive_;
    const auto taken =
        cursor_.on_message(line.result(), [this, call = on_update_](const WatchUpdate& update) {
            reset_backoff();
            (*call)(update);
        });
    if (alive.expired()) return;
    if (!taken) {
        on_stream_closed(taken.error());
        return;
    }
    created_ |= line.result().created();
    ever_created_ |= created_;
    if (cursor_.want() == WatchCursor::Want::kWatch) return;
    drop_stream();  // compacted: reread the range
    step();
}

// ---- liveness check ----

void Watch::check() {
    v3::RangeRequest request;
    request.set_key(options_.cursor.range.key);
    request.set_count_only(true);
    call_ =
        client_.call(request, {.timeout = options_.check_timeout, .lane = Lane::kMain, .endpoint = endpoint_},
                     [this](const Reply<v3::RangeResponse>& reply) {
                         call_ = 0;
                         on_checked(reply);
                     });
}

void Watch::on_checked(const Reply<v3::RangeResponse>& reply) {
    if (!reply.ok()) {
        on_stream_closed(reply.reason);
        return;
    }
    reset_backoff();
    client_.loop().schedule(*this, options_.check_interval);
}

}  // namespace outrider::client
