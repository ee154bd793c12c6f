// Runs the three steps of a graceful shutdown, on the main thread. Server supplies the actions as hooks.
//
//   1. The sidecar hands over leadership wherever it is the leader (docs/leader-election.md).
//   2. The sidecar serves until drain.delay is over, so that its callers notice that it is not ready.
//   3. The listeners close, and the requests in flight get drain.timeout to end.
//
// Both durations are measured from the start of the drain, so a long handover shortens steps 2 and 3 instead
// of delaying the exit.
//
// An inbound drain stops only the traffic from outside the pod. It serves the local service's outgoing calls
// until the local service has exited. It therefore closes only the inbound listeners after step 2, and step 3
// waits for widen().
//
// If the holder of a Kubernetes Lease finds no successor, it leads until the listeners have closed. It then
// releases the Lease in step 3. That step outlasts drain.timeout while a cold standby's program is stopping,
// because the wrapper would kill the program if the sidecar exited and stopped renewing its lease. For the
// same reason, it lasts while another member's program needs this sidecar's vote (group_stop.h).
//
// If the service manager has passed a listening socket, new clients wait in that socket's queue until this
// process has exited. Step 2 is therefore skipped, and event streams and tunnels get only one second in step
// 3.
#pragma once

#include <cstdint>
#include <functional>
#include <utility>

#include "base/member_timer.h"
#include "base/uv/acceptor.h"
#include "base/uv/loop.h"
#include "config/settings/settings.h"

namespace outrider::proxy {

class Leadership;

class Drain final {
  public:
    enum class Scope : std::uint8_t { kInbound, kAll };

    // Describes the work that step 3 still waits for.
    struct Load {
        bool accepting = false;  // a listener is still open
        std::int64_t connections = 0;

        // This count includes the requests that continue without their client.
        std::int64_t exchanges = 0;
    };

    struct Hooks {
        // Stops the traffic from outside the pod. Only an inbound drain calls it.
        std::function<void()> close_inbound;

        std::function<void()> close_listeners;

        // Ends the event streams and tunnels. It runs repeatedly, because a request in flight may become
        // a stream later.
        std::function<void()> end_streams;

        std::function<Load()> load;

        // Runs when no load is left, or when drain.timeout is over.
        std::function<void()> on_done;
    };

    Drain(uv::Loop& loop, Hooks hooks) : loop_(loop), hooks_(std::move(hooks)) {}

    // Begins step 1, and may be called only once. `origin` is kInherited if any listener uses an inherited
    // socket. `leadership` must live until the drain has ended.
    void start(Scope scope, const config::DrainSettings& settings, uv::SocketOrigin origin,
               Leadership& leadership);

    // Turns an inbound drain into a full one if `scope` is kAll, and otherwise does nothing. No
    // step is repeated.
    void widen(Scope scope);

    // Skips the remaining steps: no hook runs any more. The drain counts as started afterwards.
    void abort();

    bool started() const { return phase_ != Phase::kServing; }
    bool ends_process() const { return started() && scope_ == Scope::kAll; }

  private:
    enum class Phase : std::uint8_t { kServing, kHandover, kDelay, kOutgoingOnly, kClosing, kDone };
    void on_successor_deadline(Instant now);
    void on_delay_over(Instant now);
    void poll_load(Instant now);

    uv::Loop& loop_;
    const Hooks hooks_;
    Phase phase_ = Phase::kServing;
    Scope scope_ = Scope::kAll;
    const Leadership* leadership_ = nullptr;
    bool handed_over_ = false;
    bool ends_streams_ = false;
    Duration timeout_{};
    Instant closed_at_{};
    MemberTimer<&Drain::on_successor_deadline> successor_deadline_{*this};  // step 1
    MemberTimer<&Drain::on_delay_over> delay_timer_{*this};                 // step 2
    MemberTimer<&Drain::poll_load> load_poll_timer_{*this};                 // step 3
};

}  // namespace outrider::proxy
