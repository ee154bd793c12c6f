// Builds a node as `outrider control` runs it: on libuv, TCP and a data directory, with system randomness.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <utility>

#include "base/uv/loop.h"
#include "control/node/node.h"
#include "control/node/storage/storage.h"

namespace outrider::node {

// Implements NodeLoop on a libuv loop, which must outlive this object.
class UvLoop final : public NodeLoop, private uv::TurnEnd {
  public:
    explicit UvLoop(uv::Loop& loop) : loop_(loop) {}

    uv::Loop& uv() { return loop_; }

    Instant now() override { return loop_.now(); }
    Instant read_clock() override { return uv::read_clock(); }
    void schedule(Timer& timer, Duration after) override { loop_.schedule(timer, after); }
    void cancel(Timer& timer) override { loop_.cancel(timer); }
    void post(std::function<void()> task) override { loop_.post(std::move(task)); }
    void end_turn_with(TurnHandler& handler) override {
        handler_ = &handler;
        loop_.add_turn_end(*this);
    }

  private:
    void on_turn_end() override { handler_->on_turn_end(); }

    uv::Loop& loop_;
    TurnHandler* handler_ = nullptr;
};

// Returns a node that is not started yet. `api_address` is the address for clients that the node advertises.
// The storage must have an identity. `certificates` may be null if control.tls is off.
std::unique_ptr<Node> make_node(UvLoop& loop, const config::ControlSettings& settings,
                                const std::string& api_address, std::unique_ptr<Storage> storage,
                                const NodeMetrics& metrics, Node::Fatal fatal,
                                std::shared_ptr<const tls::Identity> certificates = nullptr);

}  // namespace outrider::node
