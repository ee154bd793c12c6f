// The ledger on a socket: HTTP/1.1 by base/http on one loop, with settable latency and failures.
//
// A request takes effect when it has come whole; the latency passes between the effect and the answer, as it does in
// a service whose answer is lost. Only /healthz and /control are answered at once and never fail.
//
// Beside what LedgerApi serves:
//   any  /echo, /echo/…   method, target, fields, body and trailers as they came, as JSON
//   GET  /bytes/N         N bytes with Content-Length, produced as fast as the client takes them
//   GET  /chunked/N       the same, chunked
//
// Bounds: a request's body by ServerOptions::body_bytes_max (413); requests that wait for their answer by connections
// times the pipelining limit.
#pragma once

#include <unordered_set>

#include "base/http/date.h"
#include "base/http2/server.h"
#include "base/pool.h"
#include "base/random.h"
#include "base/uv/loop.h"
#include "cli/demo/ledger/ledger_api.h"

namespace outrider::demo {

class LedgerExchange;

struct ServerOptions {
    std::uint64_t body_bytes_max = 1024 * 1024;
    Duration header_timeout = std::chrono::seconds(10);
    Duration idle_timeout = std::chrono::seconds(75);  // longer than a proxy in front keeps its connections
    Duration body_idle_timeout = std::chrono::seconds(30);
    bool log_requests = true;
    std::function<std::string()> applied{};  // Outrider-Applied as of now; empty: without
};

// Lives on its loop's thread, and dies after the loop has stopped and before it is destroyed.
class LedgerServer final : public http2::Server {
  public:
    LedgerServer(uv::Loop& loop, LedgerApi& api, const ServerOptions& options, std::uint64_t random_seed);
    ~LedgerServer();

  private:
    friend class LedgerExchange;

    http::RequestHandler& new_handler(http::AcceptedConnection& connection,
                                      http::ServerStream& stream) override;

    // For the exchanges.
    bool draws_failure();
    void release_hanging();
    std::string_view date() { return http::http_date(loop_.wall().unix_seconds()); }

    LedgerApi& api_;
    ServerOptions options_;
    Random random_;
    std::unordered_set<LedgerExchange*> hanging_;
    Pool<LedgerExchange> exchanges_;
};

}  // namespace outrider::demo
