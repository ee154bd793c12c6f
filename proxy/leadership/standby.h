// Connects a leadership::ColdStandby to its group's election, the health checks and the log. Runs on the main
// thread.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "control/leadership/candidacy.h"
#include "control/leadership/exec/cold_standby.h"
#include "proxy/health/probe.h"

namespace outrider::proxy {

class Standby {
  public:
    struct Hooks {
        // Says that the program's health checks must begin or end.
        std::function<void()> checks_changed;
        // Sends one health check to each of the program's endpoints. Each check calls `done` later.
        std::function<std::vector<http::Fetch>(const ProbeDone& done)> probe;
        // Asks for another advance().
        std::function<void()> changed;
    };

    Standby(std::string group, Duration lease, bool routed, Hooks hooks);
    // Cancels the probes in flight.
    void close() { probes_.clear(); }

    // Call it after each input to the candidacy or to program().
    void advance(const leadership::Candidacy& candidacy, Instant now);
    leadership::WrapperOrder on_report(const leadership::WrapperReport& report,
                                       const leadership::Candidacy& candidacy, Instant now);
    leadership::ColdStandby& program() { return program_; }
    const leadership::ColdStandby& program() const { return program_; }

  private:
    void probe();

    const std::string group_;
    leadership::ColdStandby program_;
    const Hooks hooks_;
    leadership::ColdStandby::Phase logged_;
    bool checks_ = false;
    bool several_wrappers_ = false;
    std::vector<http::Fetch> probes_;
    std::size_t probes_pending_ = 0;
};

}  // namespace outrider::proxy
