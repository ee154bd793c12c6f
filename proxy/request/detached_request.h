// The base of a source that continues after its client has gone or timed out, because a store waits for its
// report. It ends after that report, or when its worker stops.
#pragma once

#include <optional>

#include "base/list.h"
#include "base/timer_wheel.h"

namespace outrider::proxy {

class WorkerContext;

class DetachedRequest : public Linked, private Timer {
  public:
    explicit DetachedRequest(WorkerContext& worker) : worker_(worker) {}
    // The worker stops, and no store will call back. The object must release itself.
    virtual void on_worker_stop() = 0;

  protected:
    // May be called again with another time. `left` is the request's remaining time, and has no value when
    // the store's own timeout is the bound.
    void detach(std::optional<Duration> left);

  private:
    virtual void on_detached_timeout() = 0;
    void on_timeout(Instant now) final;

    WorkerContext& worker_;
};

}  // namespace outrider::proxy
