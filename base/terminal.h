// Prints the output of commands, which may quote servers, manifests and config files. Such text must stay
// text: it must neither control the terminal (base/printable.h) nor run when a user pastes a command.
#pragma once

#include <cstdio>
#include <string>
#include <string_view>

namespace outrider {

// Prints `text` as exactly one line. Line breaks in it are escaped too.
void print_escaped_line(std::FILE* out, std::string_view text);

// Prints `text` and a newline, and keeps the line breaks in it. Use this only for a message that is meant to
// have several lines.
void print_escaped_lines(std::FILE* out, std::string_view text);

// Writes data that another program may read to stdout, and flushes it. The data is escaped only if stdout is
// a terminal. Returns false if the write fails.
bool print_data(std::string_view bytes);

// Returns `word` as one argument of a suggested command: unchanged, or in single quotes if a shell would
// interpret it. Unsafe characters are escaped, so the command stays on one line.
std::string shell_word(std::string_view word);

}  // namespace outrider
