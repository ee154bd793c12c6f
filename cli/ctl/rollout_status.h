// Reads a service's config versions and sidecars from the control plane, and prints them for `outrider ctl
// rollout status` and `history`. Nothing in this file writes a key.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "cli/ctl/run.h"
#include "control/rollout/keys.h"
#include "proxy/reports/admin_reply.h"

namespace outrider::cli {

// Returns `value` as one line of JSON that is safe for a terminal, with a newline.
std::string json_line(const proxy::Json& value);

// Runs `reads` in one transaction, and passes the decoded keys to `done`. If the transaction fails, the run
// fails, and `done` is not called.
void read_view(CtlRun& run, const rollout::Keys& keys, std::vector<store::Op> reads,
               std::function<void(const rollout::View&)> done);

// Prints which version each sidecar of the service serves, and why. Returns the exit code.
int show_rollout_status(const CtlOptions& options, const rollout::Keys& keys);

// Lists the service's stored versions, or prints the text of the version `number`. Returns the exit code.
int show_rollout_history(const CtlOptions& options, const rollout::Keys& keys,
                         std::optional<std::uint64_t> number);

}  // namespace outrider::cli
