// Records what clients request and what upstreams execute, and checks the sidecar's guarantees against that.
// It sees only bytes on the network, and does not use any of the product's logic.
//
// The guarantees:
//   * a request that is not idempotent (RFC 9110, 9.2.2) is executed at most once, unless its route is
//     `safe`, or the request has an idempotency key and the route sets `upstream_deduplicates`
//   * with a store, the same limit applies to all requests with the same key taken together
//   * a request reaches upstreams at most as often as its route's attempts allow, plus one implicit retry; a
//     request whose key is stored gets no implicit retry, and a safe request may get two
//   * a proxy's 503 with Retry-After means that the request had no effect, so it must not be executed
//   * an upstream gets the method and the body that the client sent
//   * a complete response is the sidecar's own error, or the unchanged response to that client's request;
//     only requests with the same key share a response
//   * without faults and limits, each request succeeds, even if another service has an endpoint's address
//   * a request names the endpoints' service, and clients never see Outrider-Service
//   * an upstream that is merely slow does not cause an unknown outcome, unless a limit or a retry ends an
//     attempt
//   * the deadline of a request whose key is stored leaves time for a late response
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "tests/sim/proxy/message.h"
#include "tests/sim/proxy/scenario.h"
#include "tests/sim/proxy/world.h"

namespace outrider::sim_proxy {

class Ledger {
  public:
    // An operation is the effect that a client wants. Each retry by a client is a new request for
    // the same operation.
    struct Operation {
        std::string_view method;
        std::string body;
        bool keyed = false;
        unsigned executions = 0;
    };

    struct Response {
        std::size_t request = 0;
        int status = 0;
        std::string body;
    };

    enum class Conditions : std::uint8_t {
        kFaultless,
        kSlow,  // stored keys get late responses
        kFaulty,
    };

    Ledger(World& world, const Scenario& scenario, Conditions conditions)
        : world_(world), scenario_(scenario), conditions_(conditions) {}

    // --- clients
    // Generates a request, and returns its number.
    std::size_t new_request();

    // Draws whether the request's body is sent in chunks.
    bool sends_chunks(std::size_t request);

    const Operation& operation_of(std::size_t request) const {
        return operations_[requests_[request].operation];
    }

    // Returns the request's headers without the framing headers and the final empty line.
    std::string head_of(std::size_t request) const;

    // Checks a complete response that the client of `request` has received.
    void on_response(std::size_t request, const MessageReader& response);

    // Call this if the sidecar ends the connection while the client waits.
    void on_no_response(std::size_t request);

    // --- upstreams
    // Returns the number of the request whose headers have arrived.
    std::size_t on_arrival(const MessageReader& message);

    // True if the upstream may take longer for this request than any client waits.
    bool may_be_late(std::size_t request) const {
        return conditions_ == Conditions::kSlow && is_stored(operation_of(request));
    }
    void check_body(std::size_t request, const std::string& body);

    // Records that an upstream executes the request, and checks that this is allowed.
    void on_execution(std::size_t request);

    // Generates a response, and returns its number, which the upstream sends as X-Response.
    std::size_t new_response(std::size_t request, int status);
    const Response& response(std::size_t number) const { return responses_[number]; }

    std::size_t requests() const { return requests_.size(); }
    std::size_t responses_received() const { return received_; }

    // Returns the statistics for Summary::counts.
    std::vector<std::pair<std::string_view, std::uint64_t>> counts() const;

  private:
    struct Request {
        std::size_t operation = 0;
        unsigned arrivals = 0;
        unsigned executions = 0;

        // True if the client was told that the request had no effect.
        bool refused = false;

        bool timed_out = false;
    };
    std::size_t body_size();
    void check_refusal(std::size_t request);
    void check_unknown(std::size_t request, const MessageReader& response);
    bool must_succeed() const { return conditions_ == Conditions::kFaultless && !scenario_.limited; }
    bool may_repeat(const Operation& operation) const;
    bool is_stored(const Operation& operation) const;

    World& world_;
    const Scenario& scenario_;
    const Conditions conditions_;
    std::vector<Operation> operations_;
    std::vector<Request> requests_;
    std::vector<Response> responses_;
    std::optional<std::size_t> timed_out_;  // the operation to retry next
    std::size_t received_ = 0;
    std::uint64_t own_errors_ = 0;
    std::uint64_t incomplete_ = 0;
    std::uint64_t replayed_ = 0;
    std::uint64_t replayed_late_ = 0;
};

}  // namespace outrider::sim_proxy
