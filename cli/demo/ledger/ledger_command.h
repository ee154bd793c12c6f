// The ledger as a subcommand of outrider.
#pragma once

namespace CLI {
class App;
}

namespace outrider::demo {

// `code`: the exit code, when the command has run.
void add_ledger(CLI::App& app, int& code);

}  // namespace outrider::demo
