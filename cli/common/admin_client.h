// Sends one request to the admin endpoint for a command, and blocks until the response or the timeout.
#pragma once

#include <string>

#include "base/result.h"
#include "base/time.h"
#include "cli/common/commands.h"
#include "cli/common/http_call.h"

namespace CLI {
class App;
}

namespace outrider::cli {

// The sidecar refuses a change over TCP without this line.
inline constexpr const char* kAdminField = "Outrider-Admin: 1\r\n";

// Adds --admin and --config.
void add_admin_options(CLI::App& command, AdminTarget& target);
Result<config::HostPort> admin_address(const AdminTarget& target);
// A sidecar that listens on every address is reached on loopback.
config::HostPort reachable_address(config::HostPort address);
Result<HttpResponse> admin_call(const config::HostPort& address, const std::string& method,
                                const std::string& path, Duration timeout);
// Does the same on the caller's loop, without blocking.
http::Fetch start_admin_call(uv::Loop& loop, const config::HostPort& address, const std::string& method,
                             const std::string& path, Duration timeout, const HttpCallDone& done);

std::string unreachable_message(const config::HostPort& address, const std::string& reason);
// Prints the reason on stderr, and returns the exit code 1.
int failed(const std::string& reason);

// Blocks between two polls; a command has nothing else to do meanwhile.
void delay_for(Duration d);

}  // namespace outrider::cli
