// Finds dead nodes of the quorum while an operator looks at the overview. The sidecar's normal calls cannot,
// because they fail over to another node. It runs on the main thread.
//
// It probes only on demand, so an idle sidecar costs the quorum nothing. It has its own client, so that a
// probe's timeout cannot break a connection that carries a lease or a vote.
#pragma once

#include <functional>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "control/client/client.h"
#include "proxy/admin/alerts.h"

namespace outrider::proxy {

class QuorumProbe {
  public:
    explicit QuorumProbe(client::Client& quorum) : client_(quorum.loop(), quorum.options()) {}

    // Calls `then` once alert() is up to date: at once, or within a second. Destruction cancels the call.
    void refresh(std::function<void()> then);

    // Returns nullopt if the last probes found no problem, or are more than a minute old.
    std::optional<Alert> alert(Instant now) const;

  private:
    void on_status(std::size_t endpoint, const client::Reply<client::v3::StatusResponse>& reply);

    client::Client client_;
    std::optional<Instant> probed_at_;
    std::set<std::string> findings_;
    std::set<std::string> new_findings_;
    std::size_t pending_ = 0;
    std::vector<std::function<void()>> waiting_;  // bounded by the admin connections
};

}  // namespace outrider::proxy
