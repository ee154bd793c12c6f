// A call on a guarded route, or on its way to the leader's sidecar: what it does when the lead changes.
#include <charconv>

#include "base/log.h"
#include "proxy/request/call.h"
#include "proxy/worker.h"

namespace outrider::proxy {

namespace {

// After a sidecar has said that it does not lead, this process needs some time to learn who does.
constexpr Duration kLeaderPause = std::chrono::milliseconds(50);

constexpr std::string_view kRefusedByLeader =
    "The leader's sidecar refused this member, because it has another secret or belongs to another service.";

void log_refusal(Gate& gate, std::string_view leader, Instant now) {
    if (!gate.refusal_log.allows(now)) return;
    log_error(
        "{}: the leader at {} refused this sidecar's Outrider-Member: the leader has another secret or "
        "belongs to another service. Give each service its own group name, and all members of a group the "
        "same secret",
        gate.group(), leader);
}

}  // namespace

// The lease has ended while the application worked on the request: nobody knows whether it took effect before the next leader's.
bool Call::lead_is_over() {
    if (!request_->pass.over()) return false;
    cut();
    return true;
}

// The application may say how far it has come, and which token it has seen last. A higher one than this lead's makes the sidecar take the
// lead anew.
void Call::learn(http::ResponseHead& head) const {
    Gate& gate = request_->gate();
    if (gate.reads.by_followers()) {
        const std::string_view applied = head.value_of("Outrider-Applied");
        gate.reads.on_applied(applied, gate.group());
        const LeadPass& pass = request_->pass;
        if (pass && !pass.reported() && leadership::parse_position(applied)) pass.on_reported();
    }
    http::FieldRef* const field = head.find("Outrider-Fencing-Token");
    if (field == nullptr) return;
    field->dropped = true;
    if (!request_->pass) return;
    const std::string_view text = head.value(*field);
    std::uint64_t token = 0;
    std::from_chars(text.data(), text.data() + text.size(), token);
    if (token > request_->pass.token() && token <= leadership::kToldTokenMost) gate.outdated(token);
}

bool Call::concerned(const std::string& group, Cut which) const {
    if (request_->gate().group() != group) return false;
    // A pass that is not closed is of a newer lead.
    if (request_->pass)
        return request_->pass.closed() && (which == Cut::kPassed || !request_->sent || request_->pass.over());
    // A response that has begun comes to its end, or breaks off by itself. But no time limit would end a tunnel or a gRPC stream
    // from a former leader that stands still.
    const bool waits = winner_ == nullptr || tunnel_ || request_->context.grpc;
    const Attempt* const attempt = running();
    const bool stray = waits && attempt != nullptr && attempt->endpoint()->index == Endpoint::kRemoved;
    return stray && (which == Cut::kStray || !request_->sent);
}

void Call::cut() {
    if (forwards() && !request_->sent) {  // the next leader gets it
        leave_phase();
        give_up_attempts(false);
        begin_attempt(false);
        return;
    }
    fail(request_->sent ? Failure::kLeaderLost : Failure::kNotLeading);
}

// The other sidecar did nothing, because it does not lead or has another secret. Returns true if so; the
// request is then retried, or has failed.
bool Call::told_elsewhere(Attempt& attempt, const http::ResponseHead& head) {
    if (!forwards() || head.status != 421 || head.find("Outrider-Member") == nullptr) return false;
    const bool refused = head.value_of("Outrider-Member") == "refused";
    if (refused) log_refusal(request_->gate(), attempt.endpoint()->address.id, worker_.loop().now());
    attempt.give_up(cluster_->cells().discarded, false);
    not_delivered();
    if (refused) {
        fail(Failure::kNoLeader, kRefusedByLeader);
    } else if (request_->body.gone() || worker_.loop().now() >= held_until_) {
        fail(Failure::kNoLeader);
    } else {
        enter(Phase::kBackoff, kLeaderPause);
    }
    return true;
}

}  // namespace outrider::proxy
