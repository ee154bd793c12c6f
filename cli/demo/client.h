// Sends the demo's requests to loopback: one at a time, or as load in the background.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <mutex>
#include <optional>
#include <string>
#include <thread>

#include "base/uv/loop.h"
#include "cli/common/http_call.h"
#include "cli/demo/script.h"

namespace outrider::cli::tour {

using Port = std::uint16_t;

// Returns "127.0.0.1:PORT".
std::string loopback(Port port);

// These build requests for `outrider ledger`. `number` selects an account, round-robin. A payment's
// `reference` appears in the ledger's journal. `key` is both the reference and the Idempotency-Key.
http::FetchRequest balance_request(std::size_t number);
http::FetchRequest payment_request(const std::string& reference);
http::FetchRequest keyed_payment_request(const std::string& key);

// Sends a request, and blocks until the response or kPatience. The status is 0 if no response came.
HttpResponse ask(Port port, http::FetchRequest request);

// Reads /metrics, and returns the sum of all series that begin with `prefix`. Throws ScenarioFailure if
// no series matches.
std::size_t metric(Port admin_port, const std::string& prefix);

struct LoadPlan {
    Port port = 0;

    // Builds the request with the given number, counted from 0. It runs on the load's thread.
    std::function<http::FetchRequest(std::size_t)> request;

    // The load ends after this many requests. Without a value, it runs until it is destroyed.
    std::optional<std::size_t> total{};

    // In each `interval`, up to `per_interval` requests start, as far as `in_flight_max` allows.
    Duration interval = 20ms;
    std::size_t per_interval = 1;
    std::size_t in_flight_max = 100;
};

// Counts finished requests, and remembers the duration of the slowest.
struct Tally {
    std::size_t succeeded = 0;  // with a 2xx
    std::size_t failed = 0;
    Duration longest{};

    std::size_t total() const { return succeeded + failed; }
};

// Sends requests on its own thread, each on a new connection. Destruction cancels the requests in flight.
class Load {
  public:
    explicit Load(LoadPlan plan);
    ~Load();

    // Counts the requests that have ended.
    Tally tally() const;
    bool finished() const { return tally().total() == plan_.total; }

  private:
    void on_interval();
    void send_next();
    void count(const Result<HttpResponse>& response, Duration took);

    const LoadPlan plan_;
    uv::Loop loop_;
    std::size_t sent_ = 0;
    std::map<std::size_t, http::Fetch> in_flight_;
    mutable std::mutex tally_mutex_;
    Tally tally_;
    std::thread thread_;
};

}  // namespace outrider::cli::tour
