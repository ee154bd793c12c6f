// For groups with reads = "followers": tells their Reads what health checks and the leader's sidecar report. Main thread.
//
// Every max_staleness / 4 a sidecar that does not lead asks the one that leads for its last position. The question goes to the guarded
// listener (Exchange::answer_member), on a connection of its own.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <string>

#include "base/http1/parser.h"
#include "base/uv/loop.h"
#include "config/settings.h"
#include "proxy/leadership/gate.h"
#include "proxy/snapshot.h"

namespace outrider::proxy {

class LeaderPoll {
  public:
    LeaderPoll(uv::Loop& loop, std::shared_ptr<const tls::Identity> identity);
    ~LeaderPoll();

    // `gate` returns a group's gate, or null.
    void configure(const config::Settings& settings,
                   const std::function<std::shared_ptr<Gate>(const std::string& group)>& gate);
    // The Outrider-Applied of a health check's response.
    void on_applied(const std::string& cluster, const std::string& applied);
    // Of a group's leader_cluster(): its leader, or none. Other clusters are ignored.
    void on_endpoints(const std::string& cluster, const EndpointSet& endpoints);
    // This process has won the lead: whether its application has the former leader's last write. The first call asks the former leader's
    // sidecar for it.
    bool caught_up(const std::string& group);
    // Ends every question under way; the loop has to turn once more.
    void close();

  private:
    class Group;
    uv::Loop& loop_;
    const std::shared_ptr<const tls::Identity> identity_;
    http::ParserScratch scratch_;
    std::map<std::string, std::unique_ptr<Group>> groups_;  // by leader_cluster()
};

}  // namespace outrider::proxy
