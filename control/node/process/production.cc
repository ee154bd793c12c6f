#include "control/node/process/production.h"

#include <algorithm>

#include "base/uv/acceptor.h"
#include "control/node/peers/peers.h"

namespace outrider::node {

using namespace std::chrono_literals;

std::unique_ptr<Node> make_node(UvLoop& loop, const config::ControlSettings& settings,
                                const std::string& api_address, std::unique_ptr<Storage> storage,
                                const NodeMetrics& metrics, Node::Fatal fatal,
                                std::shared_ptr<const tls::Identity> certificates) {
    const Identity& identity = *storage->found().state.identity;
    // A silent peer is disconnected after this time. The timeout is long enough to tolerate a slow disk, and
    // short enough for the nodes to reconnect soon after a network partition.
    const Duration silence_timeout = std::max<Duration>(3 * settings.election_timeout, 1s);
    Peers::Self self{.cluster_id = identity.cluster_id,
                     .id = identity.node,
                     .name = identity.name,
                     .api_address = api_address,
                     .log_id = storage->log_id(),
                     .tls = PeerTls(settings, std::move(certificates))};
    auto peers =
        std::make_unique<Peers>(loop.uv(), settings.peer_listen, std::move(self),
                                std::move(storage->found().known_logs), silence_timeout, uv::random_seed());

    Node::Options options;
    options.settings = settings;
    options.consensus.election_timeout = settings.election_timeout;
    options.consensus.heartbeat = settings.heartbeat;
    options.watches.watchers_max = settings.max_watchers;
    options.seed = uv::random_seed();
    options.metrics = metrics;
    return std::make_unique<Node>(loop, std::move(peers), std::move(storage), std::move(options),
                                  std::move(fatal));
}

}  // namespace outrider::node
