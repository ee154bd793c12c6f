// `outrider keys` lists, shows and resolves idempotency keys, through a sidecar's admin endpoint.
#pragma once

namespace CLI {
class App;
}

namespace outrider::cli {

// Adds `keys` and its subcommands to `app`. The chosen subcommand runs while `app` parses the command line,
// and stores its exit code in `code`, which must live until then.
void add_keys(CLI::App& app, int& code);

}  // namespace outrider::cli
