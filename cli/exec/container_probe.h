// Runs one of a Kubernetes container's probes for one run of the program. kubelet cannot do that, because it
// would also probe a standby, where no program runs.
#pragma once

#include <sys/types.h>

#include "cli/inject/value.h"
#include "proxy/health/probe.h"

namespace outrider::cli {

class ContainerProbe {
  public:
    // `probe` has a number for its port. Null always passes. `presumed` holds until the results say
    // otherwise.
    ContainerProbe(uv::Loop& loop, const Json& probe, bool presumed);
    ~ContainerProbe() { kill_command(); }

    // Begins a check when one is due, so call it often.
    bool poll();
    // Call this for each child that the wrapper has reaped.
    void on_reaped(pid_t pid, int status);

  private:
    void run_command();
    void kill_command() const;
    void on_result(bool passed);

    uv::Loop& loop_;
    const Json& probe_;
    const config::HealthSettings check_;
    bool passes_;
    std::uint32_t contrary_ = 0;  // results in a row
    Instant due_at_;
    Instant timeout_at_{};
    pid_t command_ = 0;
    http::Fetch request_;
};

}  // namespace outrider::cli
