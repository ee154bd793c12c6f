// Handles leader changes for a call on a guarded route, or for a call to the leader's sidecar.
#include <charconv>

#include "base/log.h"
#include "proxy/request/call.h"
#include "proxy/worker.h"

namespace outrider::proxy {

namespace {

constexpr std::string_view kRefusedByLeader =
    "The leader's sidecar refused this member, because it has another secret or belongs to another service.";

void log_refusal(LeaderState& leader_state, std::string_view leader, Instant now) {
    if (!leader_state.refusal_log.allows(now)) return;
    log_error(
        "{}: the leader at {} refused this sidecar's Outrider-Member: the leader has another secret or "
        "belongs to another service. Give each service its own group name, and all members of a group the "
        "same secret",
        leader_state.group(), leader);
}

}  // namespace

// If the lease expired during the request, it is unknown whether the request took effect before the next
// leader's requests.
bool Call::abort_if_lease_expired() {
    if (!request_->lease_guard.expired()) return false;
    on_leader_change();
    return true;
}

// The application may report its applied position and the last fencing token that it has seen. A token above
// the current one makes the sidecar acquire the leadership again.
void Call::read_leader_fields(http::ResponseHead& head) const {
    LeaderState& leader_state = request_->leader_state();
    if (leader_state.reads.by_followers()) {
        const std::string_view applied = head.value_of("Outrider-Applied");
        leader_state.reads.on_applied(applied, leader_state.group());
        const LeaseGuard& lease_guard = request_->lease_guard;
        if (lease_guard && !lease_guard.reported() && leadership::parse_position(applied))
            lease_guard.on_reported();
    }
    http::FieldRef* const field = head.find("Outrider-Fencing-Token");
    if (field == nullptr) return;
    field->dropped = true;
    if (!request_->lease_guard) return;
    const std::string_view text = head.value(*field);
    std::uint64_t token = 0;
    std::from_chars(text.data(), text.data() + text.size(), token);
    if (token > request_->lease_guard.token() && token <= leadership::kReportedTokenMax)
        leader_state.on_newer_token(token);
}

bool Call::affected_by(const std::string& group, AbortScope which) const {
    if (request_->leader_state().group() != group) return false;
    // A lease guard that is not closed belongs to a newer leadership.
    if (request_->lease_guard)
        return request_->lease_guard.closed() &&
               (which == AbortScope::kAdmitted || !request_->sent || request_->lease_guard.expired());
    // A response that has begun ends or fails by itself. But no timeout would end a tunnel or a gRPC stream
    // from a stalled former leader.
    const bool waits = winner_ == nullptr || tunnel_ || request_->context.grpc;
    const Attempt* const attempt = running();
    const bool stray = waits && attempt != nullptr && attempt->endpoint()->index == Endpoint::kRemoved;
    return stray && (which == AbortScope::kForwarded || !request_->sent);
}

void Call::on_leader_change() {
    if (forwards() && !request_->sent) {  // the next leader gets it
        leave_phase();
        cancel_attempts(false);
        begin_attempt();
        return;
    }
    fail(request_->sent ? Failure::kLeaderLost : Failure::kNotLeading);
}

// The other sidecar did nothing, because it does not lead or has another secret. Returns true if so; the
// request is then retried, or has failed.
bool Call::retry_misdirected(Attempt& attempt, const http::ResponseHead& head) {
    if (!forwards() || head.status != 421 || head.find("Outrider-Member") == nullptr) return false;
    const bool refused = head.value_of("Outrider-Member") == "refused";
    if (refused) log_refusal(request_->leader_state(), attempt.endpoint()->address.id, worker_.loop().now());
    attempt.cancel(AttemptOutcome::kDiscarded, false);
    not_delivered();
    if (refused) {
        fail(Failure::kNoLeader, kRefusedByLeader);
        return true;
    }
    const policy::Step step = decide(attempt, {.end = policy::AttemptEnd::kMisdirected,
                                               .delivery = policy::Delivery::kUnprocessed,
                                               .status = head.status});
    if (step.action == policy::Step::Action::kResend) resend(step);
    if (step.action == policy::Step::Action::kFail) fail(Failure::kNoLeader);
    return true;
}

}  // namespace outrider::proxy
