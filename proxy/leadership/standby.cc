#include "proxy/leadership/standby.h"

#include <utility>

#include "base/log.h"

namespace outrider::proxy {
namespace {

leadership::ColdStandby::OwnTerm own_term_of(const leadership::Candidacy& candidacy, Instant now) {
    const std::optional<leadership::Leader> own_term = candidacy.own_term(now);
    if (!own_term) return {};
    return {.token = own_term->token,
            .until = own_term->until,
            .releasing = candidacy.state() == leadership::State::kReleasing};
}

}  // namespace

Standby::Standby(std::string group, Duration lease, bool routed, Hooks hooks)
    : group_(std::move(group)),
      program_(lease, routed),
      hooks_(std::move(hooks)),
      logged_phase_(program_.phase()) {}

void Standby::advance(const leadership::Candidacy& candidacy, Instant now) {
    using Phase = leadership::ColdStandby::Phase;
    program_.advance(own_term_of(candidacy, now), now);
    if (wants_checks_ != program_.wants_checks()) {
        wants_checks_ = program_.wants_checks();
        hooks_.checks_changed();
    }
    if (program_.begin_probe()) probe();

    if (program_.several_wrappers() && !several_wrappers_)
        log_warning("{}: several wrappers are connected; give each the --admin of its own sidecar", group_);
    several_wrappers_ = program_.several_wrappers();

    if (program_.phase() == logged_phase_) return;
    logged_phase_ = program_.phase();
    if (logged_phase_ == Phase::kFailed || logged_phase_ == Phase::kIneligible ||
        logged_phase_ == Phase::kPortTaken) {
        log_warning("{}: {}", group_, program_.describe());
    } else {
        log_info("{}: {}", group_, program_.describe());
    }
}

void Standby::probe() {
    probes_ = hooks_.probe([this](ProbeResult result, const std::string&, const std::string&) {
        const bool passed = result == ProbeResult::kPassed;
        --probes_pending_;
        // A single successful check is reported immediately. A failure is reported only after all checks have
        // ended.
        if (probes_pending_ != 0 && !passed) return;
        program_.on_probed(passed);
        hooks_.changed();
    });
    probes_pending_ = probes_.size();
    if (probes_.empty()) program_.on_probed(false);
}

leadership::WrapperOrder Standby::on_report(const leadership::WrapperReport& report,
                                            const leadership::Candidacy& candidacy, Instant now) {
    return program_.on_report(report, own_term_of(candidacy, now), now);
}

}  // namespace outrider::proxy
