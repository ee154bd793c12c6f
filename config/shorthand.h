// Writes the configuration file for which the options of `outrider run --to` stand. Pure.
//
// Invariants:
//   * The sidecar serves this very text, and --print-config prints it. So a file that grows from the text
//     finds the same idempotency keys.
//   * No error quotes a URL, which may contain a password.
#pragma once

#include <string>
#include <vector>

#include "base/result.h"
#include "config/load.h"

namespace outrider::config {

// Holds the options as the user typed them. An empty one was not given.
struct Shorthand {
    std::string to;         // 3000, :3000, HOST:PORT, an http or https URL, or a socket's path
    std::string listen{};   // likewise, without https
    std::string keys{};     // a directory or a URL
    std::string admin{};    // like `listen`
    std::string service{};  // node.service
    std::string hold{};     // a duration, or 0
    // With this flag, the forwarding fields of every peer reach the application.
    bool behind_proxy = false;
    // This command starts the application. With a command, `listen` defaults to $PORT on all addresses.
    std::vector<std::string> command{};
};

// Relative paths are resolved against the absolute `directory`, so the text means the same in any directory.
// A reference such as ${NAME} in a store's URL stays in the text. An error begins with the option's name.
Result<std::string> file_for(const Shorthand& options, const std::string& directory, const EnvLookup& env);

}  // namespace outrider::config
