// Connects a leadership::ColdStandby to its group's election, the health checks and the log. Runs on the main
// thread.
#pragma once

#include <functional>
#include <string>

#include "control/leadership/candidacy.h"
#include "control/leadership/cold_standby.h"

namespace outrider::proxy {

class Standby {
  public:
    // `checks_changed` is called when the program's health checks must begin or end.
    Standby(std::string group, Duration lease, bool routed, std::function<void()> checks_changed);

    // Call it after each input to the candidacy or to program().
    void advance(const leadership::Candidacy& candidacy, Instant now);
    leadership::WrapperOrder on_report(const leadership::WrapperReport& report,
                                       const leadership::Candidacy& candidacy, Instant now);
    leadership::ColdStandby& program() { return program_; }
    const leadership::ColdStandby& program() const { return program_; }

  private:
    const std::string group_;
    leadership::ColdStandby program_;
    const std::function<void()> checks_changed_;
    leadership::ColdStandby::Phase logged_;
    bool checks_ = false;
};

}  // namespace outrider::proxy
