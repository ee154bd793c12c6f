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

std::string loopback(Port port);

// These make requests for `outrider ledger`. The reference of a payment appears in the ledger's journal.
http::FetchRequest balance_request(std::size_t number);
http::FetchRequest payment_request(const std::string& reference);
http::FetchRequest keyed_payment_request(const std::string& key);

// Blocks until the response. The status is 0 if no response came.
HttpResponse ask(Port port, http::FetchRequest request);

// Returns the sum of all series that begin with `prefix`. Throws SceneFailure if there is none.
std::size_t metric(Port admin_port, const std::string& prefix);

struct LoadPlan {
    Port port = 0;
    // Gets the request's number, from 0, on the load's thread.
    std::function<http::FetchRequest(std::size_t)> request;
    std::optional<std::size_t> total{};  // none: until destruction
    Duration interval = 20ms;
    std::size_t per_interval = 1;
    std::size_t in_flight_max = 100;
};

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
