// Base of a source that goes on when its client has left, because a store waits for its report. It ends after that report, at the
// latest with its worker.
#pragma once

#include <optional>

#include "base/list.h"
#include "base/timer_wheel.h"

namespace outrider::proxy {

class Worker;

class Orphan : public Linked, private Timer {
  public:
    explicit Orphan(Worker& worker) : worker_(worker) {}
    // The worker stops, and no store answers any more: let go of this object.
    virtual void on_orphan_dropped() = 0;

  protected:
    // The client has gone. `left` is the rest of the request's time. It has no value when the store's own time-out is the bound.
    void orphaned(std::optional<Duration> left);

  private:
    virtual void on_orphan_expired() = 0;
    void on_timeout(Instant now) final;

    Worker& worker_;
};

}  // namespace outrider::proxy
