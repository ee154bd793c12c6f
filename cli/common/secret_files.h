// Generates secrets, and stores them in files that only their owner can read.
#pragma once

#include <string>
#include <string_view>

#include "base/result.h"

namespace outrider::cli {

// Encodes with the standard alphabet and padding (RFC 4648 section 4), on one line.
std::string base64_of(std::string_view bytes);

// Returns 32 random bytes in base64, which suit a gossip key and the control plane's secret. Fails if the
// system has no source of randomness.
Result<std::string> new_shared_secret();

// Creates a file with mode 0600, writes `secret` and a newline, and syncs the file and its directory.
// Fails if `path` exists. A failed write leaves no file behind.
Result<void> create_secret_file(const std::string& path, const std::string& secret);

}  // namespace outrider::cli
