#include "cli/demo/ledger/ledger_server.h"

#include "base/check.h"
#include "cli/demo/ledger/ledger_exchange.h"

namespace outrider::demo {

namespace {

http::ServerLimits limits_of(const ServerOptions& options) {
    http::ServerLimits limits;
    limits.parser.body_bytes_max = options.body_bytes_max;
    limits.header_timeout = options.header_timeout;
    limits.idle_timeout = options.idle_timeout;
    limits.body_idle_timeout = options.body_idle_timeout;
    return limits;
}

}  // namespace

LedgerServer::LedgerServer(uv::Loop& loop, LedgerApi& api, const ServerOptions& options,
                           std::uint64_t random_seed)
    : http2::Server(loop, limits_of(options), {.connections_max = uv::raise_open_files().shared * 3 / 4}),
      api_(api),
      options_(options),
      random_(random_seed) {}

LedgerServer::~LedgerServer() {
    require(connections() == 0, "a ledger server must be drained before it is destroyed");
}

http::RequestHandler& LedgerServer::new_handler(http::AcceptedConnection&, http::ServerStream& stream) {
    LedgerExchange* const exchange = exchanges_.take([this] { return new LedgerExchange(*this); });
    exchange->begin(stream);
    return *exchange;
}

bool LedgerServer::should_fail() {
    const double percent = api_.controls().fail_percent;
    if (percent <= 0) return false;
    constexpr std::uint64_t kSteps = 1'000'000;
    return static_cast<double>(scale64(random_.next(), kSteps)) * 100 < percent * static_cast<double>(kSteps);
}

void LedgerServer::release_hanging() {
    // Respond from a posted task, because this function is called in the middle of handling another request.
    loop_.post([this] {
        if (api_.controls().hang) return;
        const uv::Loop::Event event(loop_);
        while (!hanging_.empty()) {
            LedgerExchange* exchange = *hanging_.begin();
            hanging_.erase(hanging_.begin());
            exchange->respond_now();
        }
    });
}

}  // namespace outrider::demo
