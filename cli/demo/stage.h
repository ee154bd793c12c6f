// Owns what one scenario needs: a temporary directory, ports on loopback, and processes. Destruction removes
// them all. Each function throws ScenarioFailure if it fails, and each wait may throw Interrupted.
#pragma once

#include <filesystem>
#include <list>
#include <map>
#include <string>
#include <vector>

#include "base/function_ref.h"
#include "cli/demo/client.h"
#include "cli/demo/process.h"

namespace outrider::cli::tour {

// Represents a running `outrider ledger`, the service in all scenarios.
struct Ledger {
    Process& process;
    Port port = 0;

    // Asks the ledger how many transfers it has executed.
    std::size_t executed() const;

    // Asks the ledger how many writes it has refused for an outdated fencing token.
    std::size_t refused_for_old_token() const;
};

struct Sidecar {
    Process& process;
    Port port = 0;
    Port admin_port = 0;
};

struct SidecarPlan {
    std::string name = "sidecar";
    std::string config;  // TOML text

    // The stage adds NODE_NAME, PORT and ADMIN_PORT.
    Variables variables{};

    // If a wanted port is 0 or is taken, the sidecar gets any free port.
    Port wanted_port = 0;
    Port wanted_admin_port = 0;
};

class Stage {
  public:
    Stage();
    ~Stage();
    Stage(const Stage&) = delete;
    Stage& operator=(const Stage&) = delete;

    const std::filesystem::path& directory() const { return directory_; }

    // Writes a file into directory(), and returns the file's absolute path.
    std::string write_file(const std::string& name, const std::string& text) const;

    // Returns the wanted port if that is free, or else another one. The kernel assigns the TCP port to no
    // other program, even while the scenario's server is dead.
    Port reserve_port(Port wanted = 0);

    // Starts a process, which the stage owns.
    Process& start(Launch launch);

    // Starts `outrider ledger` with further command-line `options`, and returns when the ledger serves.
    Ledger start_ledger(const std::string& name, const std::vector<std::string>& options = {});

    // Returns at once, because the members of a group become ready only together.
    Sidecar start_sidecar(SidecarPlan plan);

    // Polls until `has_happened` returns true. Fails after kPatience, or when a server exits. In the message
    // of a timeout, `event` follows the words "waited for".
    void wait_for(const std::string& event, FunctionRef<bool()> has_happened);

    void wait_until_ready(const Sidecar& sidecar);

    // Waits for the last response of a load that has a `total`, and returns the results.
    Tally finish(const Load& load);

  private:
    std::filesystem::path directory_;
    std::map<Port, int> reserving_sockets_;
    std::list<Process> processes_;
};

}  // namespace outrider::cli::tour
