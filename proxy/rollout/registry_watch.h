// Implements `discover = "registry:SERVICE"`: watches one service's registrations, and reports its replicas
// to Discovery. If the control plane does not respond at startup, the replicas saved in node.state are used
// instead. Runs on the main thread.
#pragma once

#include <map>
#include <string>

#include "control/client/watch.h"
#include "control/rollout/keys.h"
#include "proxy/discovery/discovery.h"
#include "proxy/rollout/version_files.h"

namespace outrider::proxy {

// The inherited timer checks whether the watch works, after the start and after an error.
class RegistryWatch final : private Timer {
  public:
    // `control`, `discovery` and `files` outlive this object.
    RegistryWatch(client::Client& control, const rollout::Keys& keys, Discovery& discovery,
                  VersionFiles& files);

  private:
    void on_update(const client::WatchUpdate& update);
    void on_error(const std::string& reason);
    void on_timeout(Instant now) override;
    void publish();
    void save(const Instances& instances);
    void publish_saved();

    uv::Loop& loop_;
    Discovery& discovery_;
    VersionFiles& files_;
    const rollout::Keys keys_;

    // The ready replicas as node.state has them, with one address on each line. A stored list may have
    // a word after an address, which is ignored.
    std::optional<std::string> saved_;

    bool has_published_ = false;
    std::map<std::string, rollout::Stored<rollout::Registration>> registrations_;  // by key

    // Says why the watch fails. It is empty while the watch works.
    std::string error_ = "no response in 2 s";

    // The newest revision among the registrations that Discovery has received.
    store::Revision published_;

    client::Watch watch_;
};

}  // namespace outrider::proxy
