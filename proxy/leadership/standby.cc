#include "proxy/leadership/standby.h"

#include <utility>

#include "base/log.h"

namespace outrider::proxy {
namespace {

leadership::ColdStandby::Lead lead_held_by(const leadership::Candidacy& candidacy, Instant now) {
    const std::optional<leadership::Leader> lead = candidacy.lead(now);
    if (!lead) return {};
    return {lead->token, lead->until, candidacy.state() == leadership::State::kReleasing};
}

}  // namespace

Standby::Standby(std::string group, Duration lease, bool routed, Hooks hooks)
    : group_(std::move(group)),
      program_(lease, routed),
      hooks_(std::move(hooks)),
      logged_(program_.phase()) {}

void Standby::advance(const leadership::Candidacy& candidacy, Instant now) {
    using Phase = leadership::ColdStandby::Phase;
    program_.advance(lead_held_by(candidacy, now), now);
    if (std::exchange(checks_, program_.wants_checks()) != program_.wants_checks()) hooks_.checks_changed();
    if (program_.begin_probe()) probe();
    if (!std::exchange(several_wrappers_, program_.several_wrappers()) && several_wrappers_)
        log_warning("{}: several wrappers are connected; give each the --admin of its own sidecar", group_);
    if (std::exchange(logged_, program_.phase()) == program_.phase()) return;
    if (logged_ == Phase::kFailed || logged_ == Phase::kAside || logged_ == Phase::kPortTaken) {
        log_warning("{}: {}", group_, program_.describe());
    } else {
        log_info("{}: {}", group_, program_.describe());
    }
}

void Standby::probe() {
    probes_ = hooks_.probe([this](ProbeResult result, const std::string&, const std::string&) {
        const bool passed = result == ProbeResult::kPassed;
        if (--probes_pending_ != 0 && !passed) return;
        program_.on_probed(passed);
        hooks_.changed();
    });
    probes_pending_ = probes_.size();
    if (probes_.empty()) program_.on_probed(false);
}

leadership::WrapperOrder Standby::on_report(const leadership::WrapperReport& report,
                                            const leadership::Candidacy& candidacy, Instant now) {
    return program_.on_report(report, lead_held_by(candidacy, now), now);
}

}  // namespace outrider::proxy
