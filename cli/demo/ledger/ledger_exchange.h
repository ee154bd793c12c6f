// Handles one request to the ledger's server, and injects the latency and the failures of Controls.
//
// An exchange collects the body, executes the request, waits for the latency or the end of a hang, and then
// responds. The server keeps exchanges in a pool, to which each one returns in on_closed().
#pragma once

#include <string>

#include "base/http/server_stream.h"
#include "base/member_timer.h"
#include "cli/demo/ledger/ledger_api.h"

namespace outrider::demo {

class LedgerServer;

class LedgerExchange final : public http::RequestHandler {
  public:
    explicit LedgerExchange(LedgerServer& server) : server_(server) {}

    // Assigns the exchange to a new request. `client` must be valid until on_closed().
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

    enum class Stage : std::uint8_t { kReceiving, kWaiting, kStreaming, kDone };

    void execute(std::span<const http::Field> trailers);
    void record_applied_position();
    ApiResponse make_response(std::span<const http::Field> trailers);
    bool prepare_stream(ApiResponse& refused);
    ApiResponse echo(std::span<const http::Field> trailers);
    void send_response();
    void send(const ApiResponse& response);
    void start_stream();
    void stream();
    void log(int status) const;
    void cancel_waits();

    LedgerServer& server_;
    http::ServerStream* client_ = nullptr;
    Stage stage_ = Stage::kReceiving;
    bool abort_ = false;  // injected failure aborts the connection
    bool streamed_ = false;
    bool chunked_ = false;
    std::uint64_t stream_left_ = 0;
    std::string body_;
    ApiResponse response_;

    // Holds the value of Outrider-Applied from the moment at which the request was executed.
    std::string applied_;

    MemberTimer<&LedgerExchange::send_response> latency_timer_{*this};

    // Continues a long response in a later turn of the loop.
    MemberTimer<&LedgerExchange::stream> stream_timer_{*this};
};

}  // namespace outrider::demo
