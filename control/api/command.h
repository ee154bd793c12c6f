// Encodes commands for the replicated log and for forwarding to the leader (control/proto/command.proto).
#pragma once

#include <string>
#include <string_view>

#include "base/result.h"
#include "control/store/types.h"

namespace outrider::api {

// Returns the command's bytes for a log entry. The command must have passed store::Store::check().
std::string encode_command(const store::Command& command);

// Reverses encode_command(). Fails if the bytes are malformed, or hold a command of a newer version.
Result<store::Command> decode_command(std::string_view bytes);

}  // namespace outrider::api
