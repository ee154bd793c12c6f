// Scripts one client connection: a few requests, in turn or pipelined. With faults, the client may send
// slowly, and may close, reset or vanish at any moment. It tells the ledger what it receives.
#pragma once

#include <cstddef>
#include <deque>
#include <string_view>

#include "tests/sim/proxy/ledger.h"
#include "tests/sim/proxy/message.h"
#include "tests/sim/proxy/network.h"

namespace outrider::sim_proxy {

class Client final : public Peer {
  public:
    // `fault_rate`, from 0 to 1, scales the probability of each fault.
    Client(World& world, Ledger& ledger, double fault_rate);

    // Opens the connection, and begins to send requests.
    void connect(Network& network, Socket& listener);

    // True once both the client and the sidecar have closed the connection.
    bool finished() const { return socket_ != nullptr && !socket_->peer_open() && socket_->closed(); }

  private:
    void on_bytes(std::string_view bytes) override;
    void on_end(bool reset) override;
    void send_request();
    void proceed();
    void leave();

    World& world_;
    Ledger& ledger_;
    const double fault_rate_;
    std::size_t requests_left_;
    const bool pipelines_;
    Socket* socket_ = nullptr;
    bool sending_ = false;  // a request is unfinished

    // The ledger's numbers of the requests that await a response, oldest first.
    std::deque<std::size_t> awaited_;

    MessageReader reader_;
};

}  // namespace outrider::sim_proxy
