// Runs one of a Kubernetes container's probes for one run of the program. kubelet cannot do that, because it
// would also probe a standby, where no program runs.
#pragma once

#include <sys/types.h>

#include "cli/inject/probes.h"
#include "proxy/health/probe.h"

namespace outrider::cli {

class ContainerProbe {
  public:
    // `presumed` holds until enough results say otherwise.
    ContainerProbe(uv::Loop& loop, const ProbeSpec& check, bool presumed)
        : loop_(loop), check_(check), passes_(presumed), due_at_(loop.now() + check.delay) {}
    ~ContainerProbe() { kill_command(); }

    // Returns whether the probe passes. Begins a check when one is due, so call it often.
    bool poll();
    // Call this for each child that the wrapper has reaped.
    void on_reaped(pid_t pid, int status);

  private:
    void run_command();
    void kill_command() const;
    void on_result(bool passed);

    uv::Loop& loop_;
    const ProbeSpec& check_;
    bool passes_;
    std::uint32_t contrary_ = 0;  // results in a row
    Instant due_at_;
    Instant timeout_at_{};
    pid_t command_ = 0;
    http::Fetch request_;
};

}  // namespace outrider::cli
