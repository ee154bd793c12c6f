#include "proxy/leadership/leader_publisher.h"

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "base/sha256.h"
#include "config/text/syntax.h"

namespace outrider::proxy {
namespace {

// After an orderly change of leader, the former leader's last responses have this long to arrive.
constexpr Duration kLastResponsesGrace = std::chrono::seconds(1);

}  // namespace

std::string member_password(const std::string& group, const std::vector<std::string>& secrets) {
    return proofs_of(secrets, "outrider member " + group);
}

LeaderPublisher::LeaderPublisher(std::string group, std::string self, LeaderState& state, Hooks hooks)
    : group_(std::move(group)), self_(std::move(self)), state_(state), hooks_(std::move(hooks)) {}

void LeaderPublisher::publish_password(std::string shared_secret) {
    if (shared_secret.empty() || shared_secret == shared_secret_) return;
    shared_secret_ = std::move(shared_secret);
    state_.set_password(member_password(group_, {shared_secret_}));
}

void LeaderPublisher::publish_leader(ElectionBackend& backend, bool admits, Duration hold, Instant now) {
    const std::optional<leadership::Leader> leader = backend.candidacy().leader(now);
    log_change(leader);

    std::optional<config::HostPort> address;
    if (leader && (leader->name != self_ || admits || backend.has_same_name(*leader)))
        address = backend.address_of(*leader);
    if (address == address_) return;

    address_ = address;
    state_.set_leader(address ? config::to_string(*address) : std::string());
    hooks_.leader_changed();
    if (address) hooks_.abort_requests(AbortScope::kUnsent);

    // Requests that were forwarded to a former leader are aborted after a grace period, which each change of
    // leader restarts. If there is no new leader, the former leader may still be working on those requests,
    // so the grace period is extended by `hold`.
    abort_forwarded_at_ = now + kLastResponsesGrace + (address ? Duration(0) : hold);
}

// Detects a change by the token rather than the address, because the leader of a group without a route has no
// address.
void LeaderPublisher::log_change(const std::optional<leadership::Leader>& leader) {
    const leadership::Token token = leader ? leader->token : 0;
    if (token == logged_token_) return;
    logged_token_ = token;

    // The name is empty if the leader's record is not authenticated with the group's secret.
    if (!leader || leader->name.empty()) {
        log_info("{}: there is no leader", state_.group());
    } else if (leader->name != self_) {
        log_info("{}: {} is the leader, with token {}", state_.group(), leader->name, token);
    }
}

void LeaderPublisher::on_time(bool handing_over, Instant now) {
    // While this member hands over, postpone the abort of forwarded requests. A request that had waited for a
    // leader may have been forwarded to this sidecar itself, and such a request may still finish.
    if (handing_over) abort_forwarded_at_ = std::max(abort_forwarded_at_, now + kLastResponsesGrace);
    if (now < abort_forwarded_at_) return;

    abort_forwarded_at_ = Instant::max();
    state_.on_former_leaders_overdue();
    hooks_.abort_requests(AbortScope::kForwarded);
}

}  // namespace outrider::proxy
