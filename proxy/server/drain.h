// Times the graceful end of a sidecar. Main thread only.
//
//   1. Each leadership is handed over (docs/explanations/leadership.md).
//   2. The sidecar serves until drain.delay is over, so that its callers notice that it is not ready.
//   3. The listeners close, and the requests in flight get drain.timeout to end.
//
// Both times count from the start, so a long hand-over shortens steps 2 and 3 instead of delaying the exit.
//
// An inbound drain serves the application's outgoing calls until the application has ended. So it closes only
// the inbound listeners after step 2, and step 3 waits for widen().
//
// The holder of a Lease that finds no successor leads until the listeners have closed, and releases in
// step 3.
//
// With an inherited socket, new clients wait in its queue until this process has ended. So step 2 is skipped,
// and event streams and tunnels get only one second in step 3.
#pragma once

#include <cstdint>
#include <functional>
#include <utility>

#include "base/timer_wheel.h"
#include "base/uv/acceptor.h"
#include "base/uv/loop.h"
#include "config/settings/settings.h"

namespace outrider::proxy {

class Leadership;

class Drain final : private Timer {
  public:
    enum class Scope : std::uint8_t { kInbound, kAll };
    struct Load {
        bool accepting = false;  // a listener is still open
        std::int64_t connections = 0;
        std::int64_t exchanges = 0;  // with detached requests
    };
    struct Hooks {
        std::function<void()> close_inbound;
        std::function<void()> close_listeners;
        // Runs repeatedly, because a request in flight may become a stream later.
        std::function<void()> end_streams;
        std::function<Load()> load;
        // Runs when no load is left, or when drain.timeout is over.
        std::function<void()> on_done;
    };

    Drain(uv::Loop& loop, Hooks hooks) : loop_(loop), hooks_(std::move(hooks)) {}

    // Requires !started().
    void start(Scope scope, const config::DrainSettings& settings, uv::SocketOrigin origin,
               Leadership& leadership);
    // With kAll, turns an inbound drain into a whole one. No step is repeated.
    void widen(Scope scope);
    // Skips the remaining steps: no hook runs any more. The drain counts as started afterwards.
    void abort();
    bool started() const { return phase_ != Phase::kServing; }
    bool ends_process() const { return started() && scope_ == Scope::kAll; }

  private:
    enum class Phase : std::uint8_t { kServing, kHandOver, kDelay, kOutgoingOnly, kClosing, kDone };
    void on_timeout(Instant now) override;

    uv::Loop& loop_;
    const Hooks hooks_;
    Phase phase_ = Phase::kServing;
    Scope scope_ = Scope::kAll;
    const Leadership* leadership_ = nullptr;
    bool handed_over_ = false;
    bool ends_streams_ = false;
    Duration timeout_{};
    Instant closed_at_{};
};

}  // namespace outrider::proxy
