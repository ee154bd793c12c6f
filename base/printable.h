// Makes text from outside safe to show, in a terminal or on a page. Pure.
#pragma once

#include <string>
#include <string_view>

namespace outrider {

// Writes \xNN for each byte of invalid UTF-8, of a control character, and of a character that reorders or
// breaks a line. If the result would exceed `bytes_max`, it is cut between two characters and gets "...".
std::string printable_text(std::string_view bytes, std::size_t bytes_max = std::string::npos);

// Escapes like printable_text(), but keeps tabs and line ends, as in the text of a file.
std::string printable_lines(std::string_view bytes);

// Writes the same characters of valid JSON as \uNNNN, so the JSON keeps its meaning.
std::string printable_json(std::string_view json);

}  // namespace outrider
