// Asks a cluster's members for the id that member/add assigned to this node, whose disk is empty.
#pragma once

#include "base/result.h"
#include "config/settings/control.h"
#include "control/node/environment/log_records.h"

namespace outrider::node {

// Polls the peers in turn until one knows this node's address, which an operator may add later. Blocks, but
// signals still end the process. Returns an error only if waiting cannot help.
Result<Identity> ask_to_join(const config::ControlSettings& settings,
                             const std::optional<tls::Files>& certificates);

}  // namespace outrider::node
