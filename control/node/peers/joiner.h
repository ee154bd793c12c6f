// Lets a node with an empty disk join a running cluster. The node asks the members for the id that `outrider
// ctl member add` assigned to its address.
#pragma once

#include "base/result.h"
#include "config/settings/control.h"
#include "control/node/environment/log_records.h"

namespace outrider::node {

// Polls settings.peers until one of them knows this node's address, and returns the node's identity. The call
// blocks without a time limit, because an operator may add the member later. It fails only if the peers'
// cluster has another name than control.cluster.
Result<Identity> ask_to_join(const config::ControlSettings& settings,
                             const std::optional<tls::Files>& certificates);

}  // namespace outrider::node
