// Feeds each group's Reads with the positions that health checks and the leader's sidecar report. Runs on the
// main thread.
//
// A follower polls the leader's sidecar three times in a lease. Where applications report positions, it polls
// at least four times in max_staleness. The request goes to the guarded listener (proxy/request/members.cc),
// on a connection of its own.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <string>

#include "base/http2/fetch.h"
#include "base/uv/loop.h"
#include "proxy/snapshot/leader_state.h"
#include "proxy/snapshot/snapshot.h"

namespace outrider::proxy {

class LeaderPoll {
  public:
    using Done = std::function<void(const http::FetchResult&)>;

    LeaderPoll(uv::Loop& loop, std::shared_ptr<const tls::Identity> identity);
    ~LeaderPoll();

    // `leader_state` returns a group's LeaderState, or null.
    void configure(const Snapshot& snapshot,
                   const std::function<std::shared_ptr<LeaderState>(const std::string& group)>& leader_state);
    // Call it before a health check. The result takes the Outrider-Applied field of that check's response.
    std::function<void(const std::string& applied)> on_check(const std::string& cluster) const;
    // Takes the endpoints of a group's leader_cluster(): the leader, or none. Ignores other clusters.
    void on_endpoints(const std::string& cluster, const EndpointSet& endpoints);
    // Polls any member's guarded listener once; see ReachWatch. `slot` owns the request, and must cancel it
    // when this object closes.
    void probe(const std::string& group, const uv::SocketAddress& sidecar, http::Fetch& slot,
               const Done& done);
    // Cancels all polls in flight. The loop must run one more iteration afterwards.
    void close();

  private:
    class Group;
    uv::Loop& loop_;
    const std::shared_ptr<const tls::Identity> identity_;
    std::map<std::string, std::unique_ptr<Group>> groups_;  // by leader_cluster()
};

}  // namespace outrider::proxy
