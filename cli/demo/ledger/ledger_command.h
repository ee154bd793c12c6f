// Adds the ledger as a subcommand of outrider.
#pragma once

namespace CLI {
class App;
}

namespace outrider::demo {

// The command sets `code` to its exit code.
void add_ledger(CLI::App& app, int& code);

}  // namespace outrider::demo
