// Holds one worker's requests that wait for a usable endpoint or a connection of a cluster.
//
// Invariants:
//   * waiters are released in the order of their arrival
//   * a released waiter may fail or end at once, or join the queue again at its end
//   * max_pending holds for all workers together (SharedCount)
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>

#include "base/list.h"
#include "base/ref.h"
#include "base/timer_wheel.h"
#include "base/uv/loop.h"
#include "proxy/snapshot/shared_count.h"
#include "proxy/snapshot/snapshot.h"
#include "proxy/upstream/recovery.h"

namespace outrider::proxy {

class Waiter : public Linked {
  public:
    virtual ~Waiter() = default;

    virtual void on_may_start() = 0;
    // Ends WorkerCluster::await_probe(). `refusing`: the endpoint has closed or refused the probe.
    virtual void on_probe_end(bool /*refusing*/) {}

  private:
    friend class PendingQueue;
    friend class WorkerCluster;
    std::shared_ptr<const EndpointHealth> probed_health_;
    std::uint32_t probes_ended_ = 0;  // before the awaited probe
    bool for_connection_ = false;     // an endpoint was usable
};

// Tells a queue whether a waiter could start.
class ClusterCapacity : public RefCounted {
  public:
    virtual bool no_endpoint() = 0;
    virtual bool connection_available() = 0;
    // True if one more request leaves at most `max` connections waiting for their first response.
    virtual bool within_unproven_connections(std::size_t max) const = 0;
};

class PendingQueue final : private Timer {
  public:
    PendingQueue(uv::Loop& loop, ClusterCapacity& capacity) : loop_(loop), capacity_(capacity) {}

    void configure(const ClusterEntry& entry, unsigned worker);

    // Returns false at max_pending. `for_connection` says that the waiter found an endpoint, but no
    // connection.
    bool push(Waiter& waiter, bool for_connection);
    void remove(Waiter& waiter);
    bool waits_for_connection() const { return waiting_for_connection_ != 0; }
    std::size_t size() const { return count_.own() - reserved_; }

    // Counts a request that waits outside the queue, so that it holds up no other. Returns false at
    // max_pending.
    bool reserve();
    void unreserve();
    // Moves such a request into the queue, as after an outage.
    void push_reserved(Waiter& waiter);
    std::size_t reserved() const { return reserved_; }

    // Releases the waiters that can start now, a few at a time after an outage. When no endpoint is left,
    // those that waited for a connection are released once, too. Each then decides how long to wait for an
    // endpoint.
    void release();
    // Calls release() from the loop. Waiters must not start from within the teardown of another request.
    void release_soon() {
        if (size() != 0) [[unlikely]]
            loop_.schedule(*this, Duration(0));
    }
    // Reports that a waiter found no usable endpoint. The queue then releases slowly until it is empty.
    void record_outage() { recovery_.begin(loop_.now()); }
    // Reports a response head that arrived `latency` after its attempt began.
    void record_response(Duration latency) {
        if (size() == 0) [[likely]]
            return;
        recovery_.on_response(latency, loop_.now());
        release_soon();
    }

  private:
    void on_timeout(Instant now) override;
    bool may_release(std::size_t released);

    uv::Loop& loop_;
    ClusterCapacity& capacity_;
    List<Waiter> waiters_;
    SharedCount count_;
    std::uint32_t count_max_ = 0;
    std::size_t waiting_for_connection_ = 0;
    std::size_t reserved_ = 0;
    Gauge* gauge_ = nullptr;
    policy::Recovery recovery_;  // active until all waiters start
};

}  // namespace outrider::proxy
