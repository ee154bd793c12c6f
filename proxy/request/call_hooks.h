// Lets an outer layer decide whether and where a call may send. The layer attaches hooks to the request, and
// every call for that request obeys them, including the call of a batch. Most requests have none.
#pragma once

#include <optional>

#include "base/http/head_writer.h"
#include "base/http/message.h"
#include "base/list.h"
#include "base/ref.h"
#include "base/time.h"
#include "proxy/failure/problem.h"
#include "proxy/upstream/upstream.h"

namespace outrider::proxy {

struct LeaderChange;

// Learns of changes of leader for a request that has no call yet, while it is in
// WorkerContext::leader_observers().
class LeaderObserver : public Linked {
  public:
    // May cancel the observer.
    virtual void on_leader_change(const LeaderChange& change) = 0;

  protected:
    ~LeaderObserver() = default;
};

class CallHooks : public RefCounted {
  public:
    // Describes how far a call has come.
    struct CallState {
        bool sent = false;  // see Request::sent
        // The endpoint that the call depends on. It is null once an ordinary response has begun.
        const Endpoint* awaited = nullptr;
        bool stream = false;  // see policy::is_lasting()
    };

    // Returns why no attempt may start. A call asks before it connects, and again before it writes a head.
    virtual std::optional<Failure> check_start(bool sent) const = 0;
    // Returns why the call must stop. A call asks before it writes body bytes, and before it accepts a head.
    virtual std::optional<Failure> check_continue(bool /*sent*/) const { return {}; }
    // Returns the time on CLOCK_BOOTTIME from which no byte may leave.
    virtual Instant send_deadline() const { return Instant::max(); }
    // Returns why the call must stop after this change. The worker asks for each call that has hooks.
    virtual std::optional<Failure> check_change(const LeaderChange& change, CallState call) const = 0;

    // Returns the only endpoint that the call may use, which is null while that endpoint is unusable. Without
    // a value, the cluster's balancer picks.
    virtual std::optional<Ref<Endpoint>> pinned_endpoint() const { return {}; }
    // Returns when the call stops waiting for an endpoint. Without a value, the cluster's `hold` applies.
    virtual std::optional<Instant> hold_until() const = 0;

    // Adds at most 328 bytes of fields to each attempt's head.
    virtual void write_fields(http::HeadWriter& out) const = 0;
    // Sees each final response head. A failure means that the endpoint executed nothing of this attempt.
    virtual std::optional<Failure> on_head(http::ResponseHead& head, const Endpoint& from) = 0;
};

}  // namespace outrider::proxy
