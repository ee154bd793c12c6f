#include "cli/demo/ledger/ledger_exchange.h"

#include <algorithm>
#include <array>

#include <nlohmann/json.hpp>

#include "base/log.h"
#include "cli/demo/ledger/ledger_server.h"

namespace outrider::demo {

namespace {
using Json = nlohmann::ordered_json;

constexpr std::size_t kStreamPiece = 64 * 1024;
// Limits how much one stream writes in one iteration of the event loop. This also limits how much is buffered
// for a slow client.
constexpr std::size_t kStreamBytesPerTurnMax = 512 * 1024;
constexpr std::uint64_t kStreamMax = std::uint64_t{1} << 40;
constexpr std::size_t kBodyCapacityMax = 4096;  // a pooled exchange's largest buffer

// Returns lines of 64 bytes, so that a lost or duplicated piece is visible.
const std::array<char, kStreamPiece>& stream_piece() {
    static const auto kPiece = [] {
        std::array<char, kStreamPiece> out{};
        constexpr std::string_view kLine =
            "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-\n";
        static_assert(kLine.size() == 64);
        for (std::size_t i = 0; i < out.size(); ++i)
            out[i] = kLine[i % kLine.size()];
        return out;
    }();
    return kPiece;
}

const char* version_text(const http::RequestHead& head) {
    if (head.http2) return "2";
    return head.version_minor == 0 ? "1.0" : "1.1";
}

bool is_echo(std::string_view path) {
    return path == "/echo" || path.starts_with("/echo/");
}
}  // namespace

void LedgerExchange::cancel_waits() {
    server_.loop_.cancel(latency_timer_);
    server_.loop_.cancel(stream_timer_);
    server_.hanging_.erase(this);
}

void LedgerExchange::on_closed() {
    cancel_waits();
    stage_ = Stage::kReceiving;
    abort_ = false;
    streamed_ = false;
    chunked_ = false;
    stream_left_ = 0;
    body_.clear();
    applied_.clear();
    if (body_.capacity() > kBodyCapacityMax) body_.shrink_to_fit();
    response_ = ApiResponse();
    server_.exchanges_.give(this);
}

// ---- request ----

void LedgerExchange::on_request() {
    if (client_->request_complete()) {
        execute({});
        return;
    }
    client_->send_continue();
}

void LedgerExchange::on_request_body(std::span<const std::string_view> slices) {
    for (const std::string_view slice : slices)
        body_.append(slice);  // the parser enforces the limit
}

void LedgerExchange::on_request_end(std::span<const http::Field> trailers) {
    execute(trailers);
}

void LedgerExchange::on_bad_request(int status, const char* reason) {
    send(problem(status, reason));
}

void LedgerExchange::on_aborted(http::AbortReason) {
    cancel_waits();
    stage_ = Stage::kDone;
}

void LedgerExchange::execute(std::span<const http::Field> trailers) {
    const Controls controls = server_.api_.controls();
    const std::string_view path = client_->request().path();
    stage_ = Stage::kWaiting;
    if (LedgerApi::is_management(path)) {
        response_ = make_response(trailers);
        record_applied_position();
        if (controls.hang && !server_.api_.controls().hang) server_.release_hanging();
        send_response();
        return;
    }

    const bool fails = server_.should_fail();
    if (!fails || controls.fail_after_effect) response_ = make_response(trailers);
    record_applied_position();
    if (fails) {
        streamed_ = false;
        abort_ = controls.fail_status == 0;
        if (!abort_) response_ = problem(controls.fail_status, "failure injected through /control");
    }

    if (controls.hang) {
        server_.hanging_.insert(this);
    } else if (controls.latency_ms != 0) {
        server_.loop_.schedule(latency_timer_, std::chrono::milliseconds(controls.latency_ms));
    } else {
        send_response();
    }
}

void LedgerExchange::record_applied_position() {
    if (server_.options_.applied) applied_ = server_.options_.applied();
}

ApiResponse LedgerExchange::make_response(std::span<const http::Field> trailers) {
    const http::RequestHead& head = client_->request();
    const std::string_view path = head.path();
    if (is_echo(path)) return echo(trailers);
    ApiResponse refused;
    if (prepare_stream(refused)) return refused;
    std::uint64_t token = 0;
    read_number(head.value_of("Outrider-Fencing-Token"), token);
    return server_.api_.handle({.method = head.method,
                                .path = path,
                                .query = head.query(),
                                .content_type = head.value_of(http::FieldId::kContentType),
                                .body = body_,
                                .token = token});
}

// Returns true if the path names a stream. For an invalid request, `refused` is then the error response.
bool LedgerExchange::prepare_stream(ApiResponse& refused) {
    const http::RequestHead& head = client_->request();
    const std::string_view path = head.path();
    constexpr std::string_view kBytes = "/bytes/";
    constexpr std::string_view kChunked = "/chunked/";
    chunked_ = path.starts_with(kChunked);
    if (!chunked_ && !path.starts_with(kBytes)) return false;
    const http::Method method = head.method;
    if (method != http::Method::kGet && method != http::Method::kHead) {
        refused = problem(405, "this resource allows GET, HEAD");
        refused.allow = "GET, HEAD";
    } else if (!read_number(path.substr(chunked_ ? kChunked.size() : kBytes.size()), stream_left_) ||
               stream_left_ > kStreamMax) {
        refused = problem(404, "the size must be a number of bytes up to 2^40");
    } else {
        streamed_ = true;
    }
    return true;
}

ApiResponse LedgerExchange::echo(std::span<const http::Field> trailers) {
    const http::RequestHead& head = client_->request();
    Json fields = Json::array();
    for (const http::FieldRef& field : head.all()) {
        fields.push_back({head.name(field), head.value(field)});
    }
    Json out = {{"method", head.method_text()},
                {"target", head.target()},
                {"version", version_text(head)},
                {"peer", client_->peer_ip()},
                {"headers", fields},
                {"body_bytes", body_.size()},
                {"body", body_}};
    if (!trailers.empty()) {
        Json list = Json::array();
        for (const http::Field& field : trailers)
            list.push_back({field.name, field.value});
        out["trailers"] = std::move(list);
    }
    ApiResponse response;
    response.body = out.dump(2, ' ', /*ensure_ascii=*/false, Json::error_handler_t::replace) + "\n";
    return response;
}

// ---- response ----

void LedgerExchange::send_response() {
    if (abort_) {
        stage_ = Stage::kDone;
        log(0);
        client_->abort();
    } else if (streamed_) {
        start_stream();
    } else {
        send(response_);
    }
}

void LedgerExchange::send(const ApiResponse& response) {
    stage_ = Stage::kDone;
    log(response.status);
    if (client_->response_started()) {  // request body failed mid-response
        client_->abort();
        return;
    }

    constexpr std::size_t kFixedFieldBytes = 250;
    const std::size_t field_bytes_max =
        kFixedFieldBytes + response.content_type.size() + response.location.size() + response.allow.size();
    client_->respond(response.status, response.body, field_bytes_max, [&](http::HeadWriter& head) {
        head.field("Date", server_.date());
        head.field("Content-Type", response.content_type);
        if (!response.location.empty()) head.field("Location", response.location);
        if (!response.allow.empty()) head.field("Allow", response.allow);
        if (response.retry_later) head.field("Retry-After", "1");
        if (!applied_.empty()) head.field("Outrider-Applied", applied_);
    });
}

void LedgerExchange::start_stream() {
    stage_ = Stage::kStreaming;
    log(200);
    constexpr std::size_t kFieldBytesMax = 200;
    client_->start_response(200, "OK", chunked_ ? http::Framing::kChunked : http::Framing::kLength,
                            stream_left_, kFieldBytesMax, [&](http::HeadWriter& head) {
                                head.field("Date", server_.date());
                                head.field("Content-Type", "application/octet-stream");
                            });
    if (client_->request().method == http::Method::kHead) stream_left_ = 0;
    stream();
}

void LedgerExchange::stream() {
    // Limit the bytes per iteration of the event loop. Checking blocked() is not enough to end the while loop
    // in time, because blocked() becomes true only after the output has been passed to the kernel.
    std::size_t budget = kStreamBytesPerTurnMax;
    while (stream_left_ != 0 && budget != 0 && !client_->blocked()) {
        const std::size_t size =
            static_cast<std::size_t>(std::min<std::uint64_t>(stream_left_, kStreamPiece));
        const std::string_view piece(stream_piece().data(), size);
        client_->write_body({&piece, 1}, /*stable=*/true);
        stream_left_ -= size;
        budget -= kStreamPiece;
    }
    if (stream_left_ == 0) {
        stage_ = Stage::kDone;
        server_.loop_.cancel(stream_timer_);
        client_->finish();
    } else if (!client_->blocked()) {
        server_.loop_.schedule(stream_timer_, Duration(0));
    }
}

void LedgerExchange::on_response_drained() {
    if (stage_ == Stage::kStreaming) stream();
}

void LedgerExchange::log(int status) const {
    if (!server_.options_.log_requests) return;
    log_info("{} {} {}", client_->request().method_text(), client_->request().target(), status);
}

}  // namespace outrider::demo
