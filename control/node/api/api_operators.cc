// Restricts operator-only calls to the quorum's `operators` (control/api/operators.h).
#include "base/tls/caller.h"
#include "control/api/operators.h"
#include "control/node/api/api_call.h"

namespace outrider::node {

bool ApiCall::is_operator() const {
    return tls::is_listed(server_.settings().operators, client_.transport().caller());
}

bool ApiCall::restricted() const {
    return !server_.settings().operators.empty() && !is_operator();
}

bool ApiCall::allowed(const api::Request& request) const {
    if (!restricted()) return true;
    // Another caller's command in an operator's session would make the operator's next write look like a
    // retry.
    const auto* const close = std::get_if<api::SessionClose>(&request);
    const store::SessionId session =
        close != nullptr ? api::session_from_name(close->name, server_.node().identity().cluster_id)
                         : session_.session;
    const auto& services = server_.settings().services;
    const api::BelongsTo belongs_to = [&](const std::string& name) {
        const auto found = services.find(name);
        return found != services.end() && tls::is_listed(found->second, client_.transport().caller());
    };
    return !session.reserved() &&
           !api::needs_operator(request, server_.settings().prefixes, server_.node().store().leases(),
                                services.empty() ? nullptr : belongs_to);
}

// For a restricted caller this follows a read, because a node that lags may not know the lease's keys yet.
void ApiCall::begin_revoke() {
    if (!allowed(*request_)) return refuse(api::kPermissionDenied);
    begin_command({session_.session, session_.sequence, std::get<store::LeaseRevokeRequest>(*request_)});
}

}  // namespace outrider::node
