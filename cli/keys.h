// `outrider keys` lists, shows and resolves idempotency keys, through a sidecar's admin endpoint.
#pragma once

namespace CLI {
class App;
}

namespace outrider::cli {

// The subcommand that runs stores its exit code in `code`.
void add_keys(CLI::App& app, int& code);

}  // namespace outrider::cli
