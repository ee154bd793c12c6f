#include "filters/batch/batch_lines.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/json/body_values.h"

namespace outrider::filters {
namespace {

bool is_binary_byte(char c) {
    return static_cast<unsigned char>(c) < 0x20 && c != '\t' && c != '\r' && c != '\n';
}

// Returns true if the body ends inside a quoted string, or with an incomplete backslash escape.
bool ends_open(std::string_view body) {
    if (body.ends_with('\n')) body.remove_suffix(1);
    if (body.ends_with('\r')) body.remove_suffix(1);
    bool quoted = false;
    for (std::size_t i = 0; i < body.size(); ++i) {
        if (body[i] == '"') quoted = !quoted;
        if (body[i] == '\\') {
            ++i;  // skips the escaped byte
            if (i == body.size()) return true;
        }
    }
    return quoted;
}

// Returns true if the body seems to end an SQL statement. ClickHouse stops reading `VALUES` at a semicolon
// and responds with 200, so the rows of any request appended after this body would be lost silently.
bool ends_statement(std::string_view body) {
    char last = 0;
    for (const char c : body) {
        if (c == ';' && last == ')') return true;
        if (static_cast<unsigned char>(c) > ' ') last = c;
    }
    return last == ';';
}

// Returns true if a reader of JSON or SQL would still be inside a string, a bracket or a comment at the end
// of the body, or would find a closing bracket too many.
bool ends_inside_value(std::string_view body) {
    char quote = 0;
    std::size_t depth = 0;
    for (std::size_t i = 0; i < body.size(); ++i) {
        const char c = body[i];
        if (c == '\\') {
            ++i;  // skips the escaped byte
        } else if (quote != 0) {
            if (c == quote) quote = 0;
        } else if (c == '"' || c == '\'') {
            quote = c;
        } else if (c == '(' || c == '[' || c == '{') {
            ++depth;
        } else if (c == ')' || c == ']' || c == '}') {
            if (depth == 0) return true;
            --depth;
        } else if (c == '/' && body.substr(i).starts_with("/*")) {
            i = body.find("*/", i + 2);
            if (i == std::string_view::npos) return true;
            ++i;
        }
    }
    return quote != 0 || depth != 0;
}

// Returns true if a reader of CSV could still be inside a field in `quote` at the end of the body. In CSV, a
// quote opens only at the start of a field, and is escaped by doubling it. The delimiter is unknown, so a
// field may start after any of the usual ones, even if another reader is inside a field there.
bool ends_inside_field(std::string_view body, char quote) {
    constexpr std::string_view kBeforeField = ",;|\t\r\n";
    bool inside = false;
    for (std::size_t at = body.find(quote); at != std::string_view::npos;) {
        const std::size_t end = std::min(body.find_first_not_of(quote, at), body.size());
        if ((end - at) % 2 == 1) {
            const std::size_t before = body.substr(0, at).find_last_not_of(' ');
            inside =
                before == std::string_view::npos || kBeforeField.find(body[before]) != std::string_view::npos;
        }
        at = body.find(quote, end);
    }
    return inside;
}

// Returns true if the body is an SQL statement rather than rows. ClickHouse accepts an INSERT in the body,
// and would store the next client's statement as rows.
bool begins_statement(std::string_view body) {
    constexpr std::string_view kWhitespace = " \t\r\n";
    for (;;) {
        body.remove_prefix(std::min(body.find_first_not_of(kWhitespace), body.size()));
        if (!body.starts_with('#')) break;
        take_until(body, '\n');
    }
    if (body.starts_with("--") || body.starts_with("/*")) return true;

    constexpr std::string_view kKeywords[] = {"ALTER",  "CREATE",   "DELETE", "DROP",   "GRANT",
                                              "INSERT", "OPTIMIZE", "RENAME", "SELECT", "SET",
                                              "SYSTEM", "TRUNCATE", "UPDATE", "WITH"};
    const std::string_view word = body.substr(0, body.find_first_of(" \t\r\n/-"));
    return std::ranges::any_of(kKeywords, [&](std::string_view keyword) { return iequals(word, keyword); });
}

// Returns the number of lines that are not blank, or 0 if neither `lines` nor `influx` can join the body.
std::size_t count_text_lines(std::string_view body) {
    if (body.starts_with("\xef\xbb\xbf") || std::any_of(body.begin(), body.end(), is_binary_byte)) return 0;
    if (ends_open(body) || ends_statement(body)) return 0;

    std::size_t lines = 0;
    while (!body.empty())
        lines += take_until(body, '\n').find_first_not_of(" \t\r") != std::string_view::npos ? 1 : 0;
    return lines;
}

// Removes the next section of an InfluxDB point (its series or its fields) from `line`, along with the spaces
// that follow. A quoted string is allowed only as a field's value, and must end on the same line. Returns
// false if a quotation mark breaks these rules, because servers disagree on how to read such a line.
bool skip_section(std::string_view& line, bool has_strings) {
    bool quoted = false;
    bool at_value = false;
    while (!line.empty() && (quoted || line.front() != ' ')) {
        const char c = line.front();
        if (c == '"' && !quoted && !(has_strings && at_value)) return false;
        if (c == '"') quoted = !quoted;
        at_value = c == '=';
        line.remove_prefix(c == '\\' && line.size() > 1 ? 2 : 1);
    }
    line.remove_prefix(std::min(line.find_first_not_of(' '), line.size()));
    return !quoted;
}

enum class PointTime : std::uint8_t { kGiven, kMissing, kUnclear };

// A point is "series fields timestamp". The line has no whitespace at its ends.
PointTime time_of_point(std::string_view line) {
    if (line.front() == '#' || line.back() == '\\' || line.back() == '\r') return PointTime::kUnclear;
    if (!skip_section(line, /*has_strings=*/false)) return PointTime::kUnclear;
    if (line.find('=') == std::string_view::npos) return PointTime::kUnclear;
    if (!skip_section(line, /*has_strings=*/true)) return PointTime::kUnclear;

    if (line.empty()) return PointTime::kMissing;
    if (line.starts_with('-')) line.remove_prefix(1);
    return !line.empty() && std::ranges::all_of(line, ascii_digit) ? PointTime::kGiven : PointTime::kUnclear;
}

}  // namespace

std::size_t joinable_lines(std::string_view body) {
    const bool may_swallow = begins_statement(body) || ends_inside_value(body) ||
                             ends_inside_field(body, '"') || ends_inside_field(body, '\'');
    return may_swallow ? 0 : count_text_lines(body);
}

JoinablePoints joinable_points(std::string_view body, std::string_view timestamp) {
    if (count_text_lines(body) == 0) return {};

    JoinablePoints points;
    std::size_t copied = 0;
    for (std::string_view rest = body; !rest.empty();) {
        const std::string_view line = trim_ows(take_until(rest, '\n'));
        if (line.empty()) continue;
        // Skip a comment only if it has no quote or backslash. InfluxDB interprets those even in a comment.
        if (line.front() == '#' && line.find_first_of("\"\\") == std::string_view::npos) continue;

        const PointTime given = time_of_point(line);
        if (given == PointTime::kUnclear) return {};
        ++points.count;
        if (given == PointTime::kGiven) continue;
        if (timestamp.empty()) return {.timestamp_missing = true};

        const auto end = static_cast<std::size_t>(line.data() - body.data()) + line.size();
        points.text.append(body, copied, end - copied).append(" ").append(timestamp);
        copied = end;
    }
    points.text.append(body, copied);
    return points;
}

std::string influx_timestamp(std::string_view target, std::int64_t unix_nanos) {
    // Version 1 of the API calls microseconds "u", and version 2 calls them "us". The two must not be mixed
    // up, because version 1 reads an unknown name as nanoseconds.
    const std::string_view micros = take_until(target, '?').ends_with("/v2/write") ? "us" : "u";
    const auto [kind, unit] = form_value(target, "precision");
    if (kind == BodyValue::Kind::kAbsent || unit.empty() || unit == "n" || unit == "ns")
        return std::to_string(unix_nanos);
    return unit == micros ? std::to_string(unix_nanos / 1000) : "";
}

}  // namespace outrider::filters
