// Detects unreachable control-plane nodes while an operator has the overview open. The sidecar's normal calls
// do not reveal them, because those calls fail over to another node. Runs on the main thread.
//
// Probes are sent only on demand, so they put no load on the control plane while nobody is looking. They use
// a separate client, so that a probe's timeout cannot break a connection that carries a lease or a vote.
#pragma once

#include <functional>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "control/client/client.h"
#include "proxy/alerts/alerts.h"

namespace outrider::proxy {

class ControlPlaneProbe {
  public:
    // `control` is the sidecar's own client, and must outlive the probe.
    explicit ControlPlaneProbe(client::Client& control)
        : sidecar_client_(control), client_(control.loop(), control.options()) {}

    // Calls `then` once alert() is up to date: at once, or within a second. Destruction cancels the call.
    void refresh(std::function<void()> then);

    // Returns nullopt if the last probes found no problem, or are more than a minute old.
    std::optional<Alert> alert(Instant now) const;

  private:
    void on_status(std::size_t endpoint, const client::Reply<client::v3::StatusResponse>& reply);

    client::Client& sidecar_client_;
    client::Client client_;
    std::optional<Instant> probed_at_;
    std::set<std::string> findings_;
    std::set<std::string> new_findings_;
    std::size_t pending_ = 0;
    std::vector<std::function<void()>> waiting_;  // bounded by the admin connections
};

}  // namespace outrider::proxy
