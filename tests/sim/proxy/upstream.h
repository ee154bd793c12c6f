// Scripts the upstream's end of one connection. It serves requests in order, and tells the ledger what it
// executes. When a request's headers arrive, it draws a fault with the probability `fault_rate`.
//
// The upstream follows HTTP's rules: it does not execute requests after "Connection: close", or when it
// responds with 503 and Retry-After. If the sidecar closes the connection, the upstream still executes the
// requests that it has already received. The service behind it may imitate the refusal of another service.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string_view>

#include "tests/sim/proxy/ledger.h"
#include "tests/sim/proxy/message.h"
#include "tests/sim/proxy/network.h"

namespace outrider::sim_proxy {

class Upstream final : public Peer {
  public:
    Upstream(World& world, Ledger& ledger, Socket& socket, double fault_rate)
        : world_(world), ledger_(ledger), socket_(socket), fault_rate_(fault_rate) {}

  private:
    enum class Fault : std::uint8_t {
        kNone,
        // With these faults, the request is not executed.
        kEndBeforeExecuting,
        kUnavailable,  // 503 with Retry-After
        // With these faults, the request is executed as soon as its headers arrive, and its body is never
        // read.
        kEarlyResponse,
        kEarlyEnd,
        // With these faults, the whole request is read and executed.
        kEndAfterExecuting,
        kSlow,
        kStall,  // never responds
        kServerError,
        kGarbage,
        kCutResponse,
        kCloseWhenIdle,  // races the next request
    };

    void on_bytes(std::string_view bytes) override;
    void on_end(bool reset) override;
    void serve();
    Fault draw_fault();
    void respond();
    void send_response(int status);
    void await_next_request();
    void end_abruptly();

    World& world_;
    Ledger& ledger_;
    Socket& socket_;
    const double fault_rate_;
    MessageReader reader_;

    // The ledger's number of the current request, once its headers have arrived.
    std::optional<std::size_t> request_;

    Fault fault_ = Fault::kNone;
    bool busy_ = false;  // reads no further request
    bool sidecar_ended_ = false;
};

// Scripts a sidecar of another service, which refuses each request as soon as its headers arrive.
class OtherService final : public Peer {
  public:
    explicit OtherService(Socket& socket) : socket_(socket) {}

  private:
    void on_bytes(std::string_view bytes) override;
    void on_end(bool) override { socket_.peer_close(); }

    Socket& socket_;
    MessageReader reader_;

    // True while the body of a refused request is still arriving.
    bool refused_ = false;
};

}  // namespace outrider::sim_proxy
