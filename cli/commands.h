// Declares the commands whose source files in this directory have no header of their own.
// cli/common/options.h says how a command runs.
#pragma once

#include "cli/common/options.h"

namespace outrider::cli {

void add_run(CLI::App& app, int& code, CommandWords arguments);
void add_control(CLI::App& app, int& code);
void add_validate(CLI::App& app, int& code);
void add_schema(CLI::App& app, int& code);
void add_inject(CLI::App& app, int& code);
void add_ready(CLI::App& app, int& code);
void add_live(CLI::App& app, int& code);
void add_drain(CLI::App& app, int& code);
void add_reload(CLI::App& app, int& code);
void add_wait(CLI::App& app, int& code, CommandWords arguments);
void add_pause(CLI::App& app, int& code, CommandWords arguments);

}  // namespace outrider::cli
