#include "base/terminal.h"

#include <algorithm>

#include <unistd.h>

#include "base/bytes.h"
#include "base/printable.h"

namespace outrider {

void print_escaped_line(std::FILE* out, std::string_view text) {
    std::fputs((printable_text(text) + "\n").c_str(), out);
}

void print_escaped_lines(std::FILE* out, std::string_view text) {
    std::fputs((printable_lines(text) + "\n").c_str(), out);
}

bool print_data(std::string_view bytes) {
    std::string escaped;
    if (::isatty(STDOUT_FILENO) != 0) {
        escaped = printable_lines(bytes);
        bytes = escaped;
    }
    return std::fwrite(bytes.data(), 1, bytes.size(), stdout) == bytes.size() && std::fflush(stdout) == 0;
}

std::string shell_word(std::string_view word) {
    const auto plain = [](char c) {
        return ascii_letter(c) || ascii_digit(c) ||
               std::string_view("%+,-./:=@_").find(c) != std::string_view::npos;
    };
    if (!word.empty() && std::ranges::all_of(word, plain)) return std::string(word);
    std::string out = "'";
    for (const char c : printable_text(word))
        out += c == '\'' ? std::string("'\\''") : std::string(1, c);
    return out + "'";
}

}  // namespace outrider
