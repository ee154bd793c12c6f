#include "proxy/leadership/term_gate.h"

#include <algorithm>

#include "base/check.h"
#include "base/log.h"

namespace outrider::proxy {

void TermGate::update(leadership::Candidacy& candidacy, bool program_serves,
                      const leadership::HandoverLimits& limits, Instant now) {
    step_down_if_outdated(candidacy, now);

    std::optional<leadership::Leader> own_term = candidacy.own_term(now);
    if (!term_opened_ && !program_serves) own_term.reset();
    const bool open = own_term && candidacy.state() == leadership::State::kLeading;
    // A term "opens" when it begins to admit requests. If the handover begins before the term has opened, the
    // term never admits a request.
    if (!open && !term_opened_) own_term.reset();
    if (own_term) state_.open(own_term->token, own_term->until);
    publish_handover(candidacy.handover(), limits.planned_time_max(), now);

    if (open && !admits_) {
        state_.admit();
        ++changes_["led"];
        log_info("{}: this sidecar is the leader, with token {}", state_.group(), own_term->token);
    }
    if (!open && admits_) {
        state_.close();
        abort_requests_(AbortScope::kUnsent);
        request_wait_ = {};
        ++changes_[own_term ? "released" : "lost"];
        log_info("{}: this sidecar {}", state_.group(),
                 own_term ? "is handing over leadership" : "has lost leadership: its lease has ended");
    }
    if (!own_term && term_opened_) abort_requests_(AbortScope::kAdmitted);

    term_opened_ = own_term.has_value();
    admits_ = open;
}

void TermGate::step_down_if_outdated(leadership::Candidacy& candidacy, Instant now) {
    const std::optional<leadership::Leader> own_term = candidacy.own_term(now);
    if (!admits_ || !own_term || state_.known_token() <= own_term->token) return;

    log_warning(
        "{}: the service has seen token {}, but this sidecar is the leader with token {}: campaigning again",
        state_.group(), state_.known_token(), own_term->token);
    candidacy.outdated(state_.known_token(), now);
}

// Tells waiting requests whether a planned handover is in progress. The time that a request waits during a
// planned handover does not count against `hold`.
//
// A handover because of bad health also counts as planned, but only if this term has admitted requests.
// Without that condition, a program that fails to start on every member would cause one planned handover
// after another, and the requests would keep waiting.
void TermGate::publish_handover(std::optional<leadership::Handover> handover, Duration time_max,
                                Instant now) {
    if (!handover) planned_until_.reset();
    const bool planned = handover == leadership::Handover::kPlanned ||
                         (handover == leadership::Handover::kUnhealthy && term_opened_);
    if (planned && !planned_until_) planned_until_ = now + time_max;
    state_.set_hands_over(planned_until_ && now < *planned_until_);
}

bool TermGate::reserve(const leadership::Candidacy& candidacy, Duration time, Instant now) {
    const std::optional<leadership::Leader> own_term = candidacy.own_term(now);
    if (!admits_ || !own_term || own_term->until < now + time) return false;
    reserved_until_ = std::max(reserved_until_, now + time);
    return true;
}

bool TermGate::wait_for_requests(leadership::Handover kind, const leadership::HandoverLimits& limits,
                                 leadership::RequestWait::WriteGrace write_grace, Instant now) {
    using Step = leadership::RequestWait::Step;
    require(state_.term() != nullptr, "requests in flight belong to a term");
    const leadership::RequestWait::Requests requests{
        .write_responses = state_.term()->write_responses_while_closed,
        .has_writes = state_.term()->writes != 0,
        .abort_leaves_unknown_key = state_.term()->keys_at_stake != 0};
    const Step step =
        request_wait_.step(now, request_wait_.limit_for(kind, limits, requests, write_grace, now));
    if (step == Step::kSweep) abort_requests_(AbortScope::kUnsent);
    if (step == Step::kAbort) abort_requests_(AbortScope::kAdmitted);
    return step == Step::kStuck;
}

}  // namespace outrider::proxy
