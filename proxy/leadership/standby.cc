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

Standby::Standby(std::string group, Duration lease, bool routed, std::function<void()> checks_changed)
    : group_(std::move(group)),
      program_(lease, routed),
      checks_changed_(std::move(checks_changed)),
      logged_(program_.phase()) {}

void Standby::advance(const leadership::Candidacy& candidacy, Instant now) {
    using Phase = leadership::ColdStandby::Phase;
    program_.advance(lead_held_by(candidacy, now), now);
    if (std::exchange(checks_, program_.wants_checks()) != program_.wants_checks()) checks_changed_();
    if (std::exchange(logged_, program_.phase()) == program_.phase()) return;
    if (logged_ == Phase::kFailed || logged_ == Phase::kAside) {
        log_warning("{}: {}", group_, program_.describe());
    } else {
        log_info("{}: {}", group_, program_.describe());
    }
}

leadership::WrapperOrder Standby::on_report(const leadership::WrapperReport& report,
                                            const leadership::Candidacy& candidacy, Instant now) {
    return program_.on_report(report, lead_held_by(candidacy, now), now);
}

}  // namespace outrider::proxy
