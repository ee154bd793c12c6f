// Runs a group's leadership::Succession: sends its health checks to the application, and logs what it finds.
// Runs on the main thread.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "config/settings/settings.h"
#include "control/leadership/handover/succession.h"
#include "proxy/health/probe.h"
#include "proxy/snapshot/reads.h"

namespace outrider::proxy {

class SuccessionRunner {
  public:
    using Decision = leadership::Succession::Decision;
    // Sends a health check to each endpoint of the application that has one. Each check calls `done` later.
    using Probe = std::function<std::vector<http::Fetch>(const ProbeDone& done)>;

    // `changed` asks for another step().
    SuccessionRunner(const config::LeadershipSettings& group, const std::string& self, Reads& reads,
                     Probe probe, std::function<void()> changed);

    void configure(const config::LeadershipSettings& group) { core_.set_max_staleness(group.max_staleness); }
    // Fills in `input.reported`. Call it before a new term admits requests.
    const Decision& step(leadership::Succession::Input input, Instant now);
    const Decision& decision() const { return decision_; }
    // Cancels the checks in flight.
    void close() { checks_.clear(); }

  private:
    void check();
    void on_check_done(ProbeResult result, const std::string& applied);
    void log_changes(const Decision& next) const;

    const std::string group_;
    // One position cannot describe many partitions, and a cold standby has no application to ask.
    const bool enabled_;
    // The members of a Lease cannot tell each other their positions, so a leader only watches its own.
    const bool compares_;
    leadership::Token term_ = 0;
    Reads& reads_;
    const Probe probe_;
    const std::function<void()> changed_;
    leadership::Succession core_;
    Decision decision_;
    std::vector<http::Fetch> checks_;
    std::size_t pending_ = 0;
    std::optional<leadership::Position> position_;  // highest of `checks_`
};

// The log and the alerts use these sentences.
std::string describe(const leadership::Succession::Gap& gap);
std::string describe(const leadership::Succession::Deadlock& deadlock);
std::string remedy(const leadership::Succession::Deadlock& deadlock, const std::string& group);

}  // namespace outrider::proxy
