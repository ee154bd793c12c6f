// Implements `discover = "registry:SERVICE"`: watches one service's registrations, and reports its instances
// to Discovery. Runs on the main thread.
#pragma once

#include <map>
#include <string>

#include "control/client/watch.h"
#include "control/rollout/keys.h"
#include "proxy/discovery/discovery.h"

namespace outrider::proxy {

class RegistryWatch final : private Timer {
  public:
    // `quorum` and `discovery` outlive this object.
    RegistryWatch(client::Client& quorum, const rollout::Keys& keys, Discovery& discovery);

  private:
    void on_update(const client::WatchUpdate& update);
    void on_error(const std::string& reason);
    void on_timeout(Instant now) override;
    void publish();

    uv::Loop& loop_;
    Discovery& discovery_;
    const std::string service_;
    std::map<std::string, rollout::Stored<rollout::Registration>> registrations_;  // by key
    std::string error_ = "no response in 2 s";  // empty while the watch works
    store::Revision published_;
    client::Watch watch_;
};

}  // namespace outrider::proxy
