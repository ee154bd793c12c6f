#include "filters/batch/batch_lines.h"

#include <algorithm>
#include <cstring>

#include "base/byte_scan.h"
#include "base/bytes.h"
#include "base/json/body_values.h"

namespace outrider::filters {
namespace {

// Returns true if the body ends inside a quoted string, or with an incomplete backslash escape.
bool ends_open(std::string_view body) {
    if (body.ends_with('\n')) body.remove_suffix(1);
    if (body.ends_with('\r')) body.remove_suffix(1);
    if (body.find('\\') == std::string_view::npos)
        return count_bytes(body, [](auto c) { return c == '"'; }) % 2 == 1;

    const std::size_t last_backslashes = body.size() - (body.find_last_not_of('\\') + 1);
    // The body has no zero byte, so the scan only follows its strings.
    const auto is_zero = [](auto c) { return c == 0; };
    return last_backslashes % 2 == 1 ||
           scan_unquoted(body, '"', is_zero, [](std::size_t) { return true; }).ends_in_string;
}

// Returns the last byte that is neither a space nor a control character, or 0.
char last_visible(std::string_view text) {
    while (!text.empty() && static_cast<unsigned char>(text.back()) <= ' ')
        text.remove_suffix(1);
    return text.empty() ? '\0' : text.back();
}

// Returns true if the body seems to end an SQL statement. ClickHouse stops reading `VALUES` at a semicolon
// and responds with 200, so the rows of any request appended after this body would be lost silently.
bool ends_statement(std::string_view body) {
    if (last_visible(body) == ';') return true;
    // Rows may have many semicolons or many parentheses, but rarely both.
    if (body.find(';') == std::string_view::npos) return false;
    for (std::size_t at = body.find(')'); at != std::string_view::npos; at = body.find(')', at)) {
        at = find_byte(body, [](auto c) { return c > ' '; }, at + 1);
        if (body.substr(at).starts_with(';')) return true;
    }
    return false;
}

// Returns true if a reader of JSON or SQL would still be inside a string, a bracket or a comment at the end
// of the body, or would find a closing bracket too many.
bool ends_inside_value(std::string_view body) {
    std::ptrdiff_t depth = 0;
    // A scan skips the strings in one kind of quote, and stops at the other kind or at a comment.
    for (unsigned char quote = '"';;) {
        const unsigned char other = quote == '"' ? '\'' : '"';
        // Setting bit 0 makes both parentheses equal, and setting bit 5 turns a square bracket into a brace.
        const auto matters = [other](auto c) {
            return (c | 1) == ')' || (c | 0x20) == '{' || (c | 0x20) == '}' || c == '/' || c == other;
        };
        const UnquotedScan scan = scan_unquoted(body, quote, matters, [&](std::size_t at) {
            const char c = body[at];
            if (c == '/') return !body.substr(at).starts_with("/*");
            if (c == '"' || c == '\'') return false;
            depth += c == '(' || (c | 0x20) == '{' ? 1 : -1;
            return depth >= 0;
        });
        if (scan.stop == body.size() || depth < 0) return scan.ends_in_string || depth != 0;

        body.remove_prefix(scan.stop);
        if (body.front() == '/') {
            const std::size_t end = body.find("*/", 2);
            if (end == std::string_view::npos) return true;
            body.remove_prefix(end + 2);
        } else {
            quote = other;
        }
    }
}

// Returns true if a reader of CSV could still be inside a field in `quote` at the end of the body. In CSV, a
// quote opens only at the start of a field, and is escaped by doubling it. The delimiter is unknown, so a
// field may start after any of the usual ones, even if another reader is inside a field there.
bool ends_inside_field(std::string_view body, char quote) {
    constexpr std::string_view kBeforeField = ",;|\t\r\n";
    // The last run with an odd number of quotes decides.
    while (const void* const last = ::memrchr(body.data(), quote, body.size())) {
        const auto end = static_cast<std::size_t>(static_cast<const char*>(last) - body.data()) + 1;
        body = body.substr(0, body.find_last_not_of(quote, end - 1) + 1);
        if ((end - body.size()) % 2 == 0) continue;
        const std::size_t before = body.find_last_not_of(' ');
        return before == std::string_view::npos || kBeforeField.find(body[before]) != std::string_view::npos;
    }
    return false;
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
    const auto ends_word = [](auto c) {
        return c == ' ' || c == '\t' || c == '\r' || c == '\n' || c == '/' || c == '-';
    };
    const std::string_view word = body.substr(0, find_byte(body, ends_word));
    return std::ranges::any_of(kKeywords, [&](std::string_view keyword) { return iequals(word, keyword); });
}

// Returns false if neither `lines` nor `influx` can join the body.
bool is_joinable_text(std::string_view body) {
    const auto is_binary = [](auto c) { return c < 0x20 && c != '\t' && c != '\r' && c != '\n'; };
    return !body.empty() && !body.starts_with("\xef\xbb\xbf") && !has_byte(body, is_binary) &&
           !ends_open(body) && !ends_statement(body);
}

// Returns the number of lines that are not blank. The body has no control characters other than whitespace.
std::size_t count_text_lines(std::string_view body) {
    std::size_t lines = 0;
    while (!body.empty()) {
        const auto is_visible = [](unsigned char c) { return c > ' '; };
        lines += std::ranges::any_of(take_until(body, '\n'), is_visible) ? 1U : 0U;
    }
    return lines;
}

// Removes the next section of an InfluxDB point (its series or its fields) from `line`, along with the spaces
// that follow. A quoted string is allowed only as a field's value, and must end on the same line. Returns
// false if a quotation mark breaks these rules, because servers disagree on how to read such a line.
bool skip_section(std::string_view& line, bool has_strings) {
    bool quoted = false;
    for (;;) {
        const std::size_t at = find_byte(line, [](auto c) { return c == ' ' || c == '"' || c == '\\'; });
        const bool at_value = at != 0 && line[at - 1] == '=';
        line.remove_prefix(at);
        if (line.empty() || (line.front() == ' ' && !quoted)) break;

        const char c = line.front();
        if (c == '"' && !quoted && !(has_strings && at_value)) return false;
        if (c == '"') quoted = !quoted;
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
    if (!has_byte(line, [](auto c) { return c == '='; })) return PointTime::kUnclear;
    if (!skip_section(line, /*has_strings=*/true)) return PointTime::kUnclear;

    if (line.empty()) return PointTime::kMissing;
    if (line.starts_with('-')) line.remove_prefix(1);
    const bool is_number = !line.empty() && !has_byte(line, [](auto c) { return c < '0' || c > '9'; });
    return is_number ? PointTime::kGiven : PointTime::kUnclear;
}

}  // namespace

std::size_t joinable_lines(std::string_view body) {
    if (!is_joinable_text(body)) return 0;
    const bool may_swallow = begins_statement(body) || ends_inside_value(body) ||
                             ends_inside_field(body, '"') || ends_inside_field(body, '\'');
    return may_swallow ? 0 : count_text_lines(body);
}

JoinablePoints joinable_points(std::string_view body, std::string_view timestamp) {
    if (!is_joinable_text(body)) return {};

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
    const BodyValue precision = form_value(target, "precision");
    const std::string& unit = precision.text;
    if (precision.kind == BodyValue::Kind::kAbsent || unit.empty() || unit == "n" || unit == "ns")
        return std::to_string(unix_nanos);
    return unit == micros ? std::to_string(unix_nanos / 1000) : "";
}

}  // namespace outrider::filters
