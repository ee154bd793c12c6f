// Handles one request to the ledger's server: the part that depends on the connection, on time and on
// Controls.
//
// Stages: collect the body -> execute -> latency (or hang) -> respond, at once or streamed.
#pragma once

#include <string>

#include "base/http/server_stream.h"
#include "base/timer_wheel.h"
#include "cli/demo/ledger/ledger_api.h"

namespace outrider::demo {

class LedgerServer;

class LedgerExchange final : public http::RequestHandler, private Timer {
  public:
    explicit LedgerExchange(LedgerServer& server) : server_(server) {}

    void begin(http::ServerStream& client) { client_ = &client; }
    // Ends a hang, and sends the held response.
    void respond_now() { send_response(); }

  private:
    void on_request() override;
    void on_request_body(std::span<const std::string_view> slices) override;
    void on_request_end(std::span<const http::Field> trailers) override;
    void on_bad_request(int status, const char* reason) override;
    void on_aborted(http::AbortReason reason) override;
    void on_closed() override;
    void on_response_drained() override;
    void on_timeout(Instant now) override;

    enum class Stage : std::uint8_t { kReceiving, kWaiting, kStreaming, kDone };

    void execute(std::span<const http::Field> trailers);
    void note_position();
    ApiResponse make_response(std::span<const http::Field> trailers);
    bool prepare_stream(ApiResponse& refused);
    ApiResponse echo(std::span<const http::Field> trailers);
    void send_response();
    void send(const ApiResponse& response);
    void start_stream();
    void stream();
    void log(int status) const;

    LedgerServer& server_;
    http::ServerStream* client_ = nullptr;
    Stage stage_ = Stage::kReceiving;
    bool abort_ = false;  // injected failure aborts the connection
    bool streamed_ = false;
    bool chunked_ = false;
    std::uint64_t stream_left_ = 0;
    std::string body_;
    ApiResponse response_;
    std::string applied_;  // as of the execution
};

}  // namespace outrider::demo
