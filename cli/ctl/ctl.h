// `outrider ctl` talks to the quorum (or an etcd) through the coordination client, one command per process.
//
// Exit codes: 0 success, 1 failure with the reason on stderr, 2 usage. With --json the API's responses go to
// stdout unchanged, one object a line; otherwise ctl prints tables and sentences. A write with an unknown
// outcome says so, and exits with 1.
//
// Each group of commands has its own file in this folder.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include <CLI/CLI.hpp>

#include "base/time.h"
#include "base/tls/options.h"

namespace outrider::cli {

// Holds the options that every ctl command takes.
struct CtlOptions {
    std::string endpoints;  // comma separated
    // The default exceeds the 5 s that a member takes to report that it has no leader.
    std::string timeout = "8s";
    tls::Files certificates;
    std::string server_name;
    std::string secret_file;
    bool json = false;
    int* code = nullptr;  // the process's exit code

    std::vector<std::string> endpoint_list() const;
    Duration timeout_value() const;
    // Reads the certificates; unusable ones are a usage error. An empty server_name means each endpoint's
    // host.
    tls::Options tls_options() const;
    // Reads the quorum's secret for client::token_field(). An unreadable file is a usage error.
    std::string token_field() const;
};
using CtlOptionsPtr = std::shared_ptr<CtlOptions>;

// Prints the reason to stderr, and returns `code`.
int ctl_failed(const std::string& reason, int code = 1);

// Adds `ctl` with all its commands. A command runs when it is parsed, and sets `code`.
void add_ctl(CLI::App& app, int& code);

void add_ctl_kv(CLI::App& ctl, const CtlOptionsPtr& options);
void add_ctl_watch(CLI::App& ctl, const CtlOptionsPtr& options);
void add_ctl_lease(CLI::App& ctl, const CtlOptionsPtr& options);
void add_ctl_member(CLI::App& ctl, const CtlOptionsPtr& options);  // and status
void add_ctl_snapshot(CLI::App& ctl, const CtlOptionsPtr& options);
void add_ctl_rollout(CLI::App& ctl, const CtlOptionsPtr& options);
void add_ctl_fleet(CLI::App& ctl, const CtlOptionsPtr& options);
// These call a sidecar, not the quorum.
void add_ctl_gossip(CLI::App& ctl, const CtlOptionsPtr& options);
void add_ctl_leadership(CLI::App& ctl, const CtlOptionsPtr& options);

}  // namespace outrider::cli
