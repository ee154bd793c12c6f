#include "config/exactly_once_option.h"

#include <cstddef>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/path_pattern.h"
#include "config/text/diagnostics.h"
#include "config/text/field_printer.h"
#include "config/text/syntax.h"

namespace outrider::config {
namespace {

// Rejects a comma-separated list of paths, and the pattern syntax of other routers, such as "/orders/:id".
// Such a path would match no request, so no request would get exactly-once protection. Nothing else reveals
// the mistake before a crash, because a handler simply skips outrider.mark() for an unprotected request.
Result<void> check_exactly_once_path(std::string_view path) {
    if (const Result<std::string> valid = parse_path(path); !valid) return valid.error();
    if (path.find(',') != std::string_view::npos)
        return Error{in_quotes(path) + " contains a comma; separate paths with spaces"};
    for (std::string_view rest = path; !rest.empty();) {
        const std::string_view segment = take_until(rest, '/');
        if (is_id_segment(segment)) continue;
        if (segment.starts_with(':') || segment.find_first_of("*<[{") != std::string_view::npos) {
            return Error{
                in_quotes(path) +
                " would only match literally; list each path, and use {id} to match one whole segment"};
        }
    }
    return {};
}

}  // namespace

Result<ExactlyOnceOption> parse_exactly_once_option(const std::vector<std::string>& words) {
    ExactlyOnceOption exactly_once;
    for (const std::string& word : words) {
        if (word.empty()) return Error{"specify a path such as /pay, or true for all paths"};
        if (word == "true" || word == "false") {
            if (words.size() > 1)
                return Error{"true or false must be used alone; list only paths, such as /pay"};
            return ExactlyOnceOption{.all = word == "true"};
        }
        if (const Result<void> valid = check_exactly_once_path(word); !valid) return valid.error();
        if (!contains(exactly_once.paths, word)) exactly_once.paths.push_back(word);
    }
    return exactly_once;
}

std::string exactly_once_routes(const ExactlyOnceOption& exactly_once, std::string_view more_lines,
                                const std::vector<std::string>& key_settings) {
    std::string text;
    for (std::size_t i = 0; i < exactly_once.paths.size(); ++i) {
        text += "\n[[route]]\nname     = \"exactly-once-" + std::to_string(i + 1) + "\"\n";
        text += "listener = \"inbound\"\ncluster  = \"app\"\n";
        text += "match    = { path = " + string_literal(exactly_once.paths[i]) + " }\n";
        text += more_lines;
        text += "idempotency = { store = \"keys\", on_unknown = \"exactly-once\"";
        for (const std::string& setting : key_settings)
            text += ", " + setting;
        text += " }\n";
    }
    return text;
}

}  // namespace outrider::config
