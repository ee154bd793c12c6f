// Lets a command find a sidecar's admin endpoint, send requests to that endpoint, and report failures.
#pragma once

#include <string>

#include "base/result.h"
#include "base/time.h"
#include "cli/common/http_call.h"

namespace CLI {
class App;
}

namespace outrider::cli {

// A sidecar refuses a change over TCP unless the request has this header. A web page cannot send it.
inline constexpr const char* kAdminField = "Outrider-Admin: 1\r\n";

// Says where a sidecar's admin endpoint is: at `address`, or where the configuration file says. If both are
// empty, the endpoint is the socket in OUTRIDER_SOCKET, or else 127.0.0.1:9901.
struct AdminTarget {
    std::string address;  // host:port or unix:/path
    std::string config_path;
};

// Adds --admin and --config to `command`. Their values go into `target`, which must outlive the parse.
void add_admin_options(CLI::App& command, AdminTarget& target);

// Returns the address for which `target` stands. Fails if the address, the configuration file or the
// variable OUTRIDER_SOCKET is invalid.
Result<config::HostPort> admin_address(const AdminTarget& target);

// Replaces a wildcard host, such as 0.0.0.0, by the loopback address. Any other address stays as it is.
config::HostPort reachable_address(config::HostPort address);

// Sends a request, and blocks until the response has arrived, whatever its status.
// A timeout, a failed connection, a body above 32 MiB, and a server other than outrider are errors.
Result<HttpResponse> admin_call(const config::HostPort& address, const std::string& method,
                                const std::string& path, Duration timeout, std::string body = {});

// Starts the same request on `loop`, and passes the result to `done`. The caller must keep the returned
// handle, because destroying the handle cancels the request.
http::Fetch start_admin_call(uv::Loop& loop, const config::HostPort& address, const std::string& method,
                             const std::string& path, Duration timeout, const HttpCallDone& done);

// Requests `path`, such as /ready, and prints the response's body. Only status 200 is a success.
int probe(const AdminTarget& target, const std::string& path, Duration timeout);

// Returns the message for an admin call that has failed with `reason`.
std::string unreachable_message(const config::HostPort& address, const std::string& reason);

// Prints the reason on stderr, and returns the exit code 1.
int failed(const std::string& reason);

// Blocks the calling thread. Commands use this between two polls.
void delay_for(Duration delay);

}  // namespace outrider::cli
