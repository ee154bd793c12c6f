#include "proxy/request/members.h"

#include <algorithm>
#include <memory>

#include "base/bytes.h"
#include "base/http/field_names.h"
#include "base/log.h"
#include "base/log_throttle.h"
#include "base/sha256.h"
#include "proxy/snapshot/leader_state.h"

namespace outrider::proxy {

static_assert(config::kSecretsMax <= kProofsMax);

bool is_from_member(const ListenerEntry& listener, const http::RequestHead& head) {
    if (listener.leader_states.empty()) return false;
    const http::FieldRef* const field = head.find(http::kMemberField);
    if (field == nullptr) return false;
    const std::string_view presented = head.value(*field);
    return std::any_of(listener.leader_states.begin(), listener.leader_states.end(),
                       [&](const std::shared_ptr<LeaderState>& leader_state) {
                           return share_a_proof(presented, leader_state->password());
                       });
}

std::string_view forwarded_client(const http::RequestHead& head) {
    const std::string_view clients = head.value_of(http::FieldId::kXForwardedFor);
    return trim_ows(clients.substr(clients.rfind(',') + 1));
}

std::optional<int> serve_member_poll(Request& request) {
    constexpr std::string_view kPath = "/leader/";
    const http::RequestHead& head = request.head();

    // A forwarded client request for the same path has X-Forwarded-For, which distinguishes it from a poll.
    if (!head.path().starts_with(kPath) || head.find(http::FieldId::kXForwardedFor) != nullptr) return {};
    for (const std::shared_ptr<LeaderState>& leader_state : request.listener->leader_states) {
        if (leader_state->group() != head.path().substr(kPath.size())) continue;
        request.is_poll = true;
        const LeaseGuard lease_guard(*leader_state);
        const bool leads = static_cast<bool>(lease_guard);
        const bool complete = leads && lease_guard.reported();
        const leadership::Position last = leader_state->reads.newest();
        if (complete && last.token != 0)
            request.context.response_fields.add(http::kAppliedField,
                                                request.arena.copy(leadership::to_text(last)));
        // Send the last position only if the service reports its position in health checks. Without those
        // reports, a follower would have no way to show that its own service has caught up.
        if (const auto reported = leader_state->reads.reported();
            reported.in_checks && reported.highest.token != 0)
            request.context.response_fields.add(kLastPositionField,
                                                request.arena.copy(leadership::to_text(reported.highest)));
        return leads ? 200 : 503;
    }

    return {};
}

Failed refuse_wrong_member(Request& request, Instant now) {
    filters::Context& context = request.context;

    // A restarted leader may get requests from other members before it has read the group's secret from the
    // Kubernetes Lease. It cannot verify their password yet, so respond with a 421 that makes them try again.
    for (const std::shared_ptr<LeaderState>& leader_state : request.listener->leader_states) {
        if (!leader_state->password().empty()) continue;
        context.response_fields.add(http::kMemberField, kMemberIneligible);
        return {Failure::kMisdirected};
    }

    static LogThrottle throttle;
    if (throttle.allows(now)) {
        log_warning(
            "listener {}: rejected a request from {} with a wrong Outrider-Member: the sender has a "
            "different secret or belongs to another service. Give each service its own group name, and all "
            "members of a group the same secret",
            context.listener->name, context.peer_ip);
    }

    context.response_fields.add(http::kMemberField, kMemberRefused);
    return {Failure::kWrongMember};
}

}  // namespace outrider::proxy
