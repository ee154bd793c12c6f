// Adds the ledger as a subcommand of outrider.
#pragma once

namespace CLI {
class App;
}

namespace outrider::demo {

// Adds `outrider ledger` to `app`. When that command has run, `code` holds its exit code, so `code` must
// outlive the parsing of the command line.
void add_ledger(CLI::App& app, int& code);

}  // namespace outrider::demo
