// Finds out whether an endpoint that has closed a new connection is refusing connections.
//
// A port forwarder (docker run -p, ssh -L) accepts while its application is down, and then closes. From one
// request, that looks like an application that failed on this request. A probe connection tells them apart:
// it sends nothing, so an application has no reason to close it within policy::kProbeTime.
//
// Invariants:
//   * a worker has at most one probe connection to an endpoint. It takes no slot of max_connections
//   * an endpoint that closes or refuses the probe connection is marked as refusing before any waiter is told
//   * the endpoint stays usable meanwhile, so one failing request delays no other
#pragma once

#include <unordered_map>

#include "base/http2/fetch.h"
#include "base/list.h"
#include "base/ref.h"
#include "proxy/upstream/pool_context.h"

namespace outrider::proxy {

class ProbeConnections {
  public:
    explicit ProbeConnections(PoolContext& context) : context_(context) {}

    // Opens a probe connection to the endpoint, unless one is open.
    void start(const Ref<Endpoint>& endpoint) { probe_of(endpoint); }
    // Does the same, and the waiter gets on_probe_end() later. A waiter withdraws with leave_list().
    void await(const Ref<Endpoint>& endpoint, Waiter& waiter) {
        probe_of(endpoint).waiters.push_back(waiter);
    }
    // Closes the probe connections for which no request waits.
    void close_idle();

  private:
    struct Probe {
        Ref<Endpoint> endpoint;
        http::Fetch connection;
        List<Waiter> waiters;
    };
    Probe& probe_of(const Ref<Endpoint>& endpoint);
    void on_end(const Endpoint* endpoint, const http::FetchResult& result);

    PoolContext& context_;
    std::unordered_map<const Endpoint*, Probe> probes_;
};

}  // namespace outrider::proxy
