// Declares the subcommands. Each returns the process's exit code: 0 on success, or 1 with the reason on
// stderr.
#pragma once

#include <string>
#include <vector>

#include "base/time.h"
#include "cli/inject/inject.h"
#include "config/shorthand.h"

namespace outrider::cli {

int run_sidecar(const std::string& config_path);
// Serves the file for which the options stand, or only prints that file. Returns 2 for a wrong option.
int run_shorthand(const config::Shorthand& options, bool print_only);
// Runs one node of the control plane's quorum.
int run_control(const std::string& config_path);

// Prints OK, or every error as file:line:col: key: reason. Opens no socket. Takes a sidecar's file or a
// control-plane node's.
int validate(const std::string& config_path);

int print_config_schema();
int print_postgres_schema();

// Prints the manifests in the files and folders ("-": standard input) with the sidecar added to their
// workloads. Prints nothing if a manifest is invalid.
int inject_manifests(const std::vector<std::string>& paths, const InjectOptions& options);

// Locates the admin endpoint, directly or through a configuration file. With both empty, OUTRIDER_SOCKET
// or else the default applies.
struct AdminTarget {
    std::string address;  // host:port
    std::string config_path;
};
// Returns 0 when `path`, which is /ready or /live, returns 200. Prints the response.
int probe(const AdminTarget& target, const std::string& path, Duration timeout);
// Requests a drain. With `wait`, returns when the sidecar's admin endpoint is gone, or fails after `wait`.
// With `inbound`, the sidecar serves outgoing calls until SIGTERM.
int drain(const AdminTarget& target, bool inbound, Duration timeout, Duration wait);
// Asks the sidecar to read its file again, and prints the mistakes and warnings.
int reload(const AdminTarget& target, Duration timeout, bool allow_keys);
// Waits until the sidecar itself is ready, then execs `command`. That may be the application, so the wait
// does not include the application.
int wait_and_exec(const AdminTarget& target, Duration timeout, const std::vector<std::string>& command);
// Runs `command` while the sidecar holds the requests of `clusters`; without any, those of the application.
// Returns the command's exit code if the command fails.
int pause_and_run(const AdminTarget& target, const std::vector<std::string>& clusters, Duration timeout,
                  const std::vector<std::string>& command);
// Shows /overview each second; only once if `once` is set or stdout is not a terminal.
int top(const AdminTarget& target, bool once);

}  // namespace outrider::cli
