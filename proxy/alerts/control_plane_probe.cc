#include "proxy/alerts/control_plane_probe.h"

#include <utility>

#include "base/printable.h"

namespace outrider::proxy {

namespace {
constexpr Duration kControlProbeTimeout = std::chrono::seconds(1);
// An open admin UI polls every second. While new probes run, the UI gets the previous findings, unless they
// are older than kFindingsFreshFor.
constexpr Duration kControlProbeInterval = std::chrono::seconds(1);
constexpr Duration kFindingsFreshFor = std::chrono::seconds(3);
// The findings are kept this long, so that the alert's `since` does not reset for a client that polls only a
// few times a minute.
constexpr Duration kFindingsKeptFor = std::chrono::seconds(60);
constexpr std::size_t kFindingsMax = 10;
constexpr std::size_t kNodeNameMax = 64;
}  // namespace

void ControlPlaneProbe::refresh(std::function<void()> then) {
    const Duration age = probed_at_ ? client_.loop().now() - *probed_at_ : Duration::max();
    if (pending_ == 0 && age >= kControlProbeInterval) {
        client_.reconfigure(sidecar_client_.options());
        pending_ = client_.options().endpoints.size();
        for (const std::string& endpoint : client_.options().endpoints) {
            const std::size_t i = client_.index_of(endpoint);
            client_.call(client::v3::StatusRequest(), {.timeout = kControlProbeTimeout, .endpoint = i},
                         [this, i](const auto& reply) { on_status(i, reply); });
        }
    }
    if (age < kFindingsFreshFor) {
        then();
        return;
    }
    waiting_.push_back(std::move(then));
}

void ControlPlaneProbe::on_status(std::size_t endpoint,
                                  const client::Reply<client::v3::StatusResponse>& reply) {
    const std::string& address = client_.endpoint_text(endpoint);
    // Pass the node's cluster ID to the client that the sidecar uses for its regular control-plane calls.
    // Otherwise, that client would not notice a node of another control plane until it failed over to that
    // node.
    if (reply.ok())
        sidecar_client_.accept_cluster(sidecar_client_.index_of(address), reply.body.header().cluster_id());

    // Only kUnavailable means that the node is down. A node that rejects the call has still responded.
    if (reply.outcome == client::Outcome::kUnavailable) new_findings_.insert(address + " is not responding");
    if (reply.ok() && reply.body.leader() == 0) new_findings_.insert(address + " sees no leader");
    // One endpoint may be a DNS name for all nodes, in which case the probe reaches only one of them. To
    // cover the others, each node reports the voters that it cannot reach.
    for (const std::string& voter : reply.body.outridersilentvoters()) {
        if (new_findings_.size() < kFindingsMax)
            new_findings_.insert("a node has no connection to the voter " +
                                 printable_text(voter, kNodeNameMax));
    }

    --pending_;
    if (pending_ != 0) return;
    probed_at_ = client_.loop().now();
    findings_ = std::exchange(new_findings_, {});
    for (const std::function<void()>& then : std::exchange(waiting_, {}))
        then();
}

std::optional<Alert> ControlPlaneProbe::alert(Instant now) const {
    if (findings_.empty() || now - *probed_at_ > kFindingsKeptFor) return {};
    return Alert{.id = {"control_plane_node_down"},
                 .what = "A control-plane node is down or unreachable",
                 .action =
                     "Run `outrider ctl status`, and start the node or fix control.endpoints. The control "
                     "plane stops working if it loses a majority of its nodes.",
                 .details = {findings_.begin(), findings_.end()}};
}

}  // namespace outrider::proxy
