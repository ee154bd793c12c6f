#include "config/text/document.h"

#include <algorithm>
#include <string>

#include "config/text/toml_library.h"

namespace outrider::config {
namespace {

constexpr std::size_t kDottedPartsMax = 16;

Position begin_of(const toml::source_region& region) {
    return {static_cast<unsigned>(region.begin.line), static_cast<unsigned>(region.begin.column)};
}

// Enforces three limits that toml++ 3.3 does not have. The scan is accurate only up to the first syntax
// error. That is enough, because toml++ stops parsing there.
//   * The number of parts in a dotted key is limited. The library frees nested tables recursively, so one
//     long line of "a.a.a..." would overflow the stack.
//   * The number of tables is limited. The library keeps the tables in plain vectors, which it searches for
//     each part of each header and dotted key. Parsing 4 MiB of "[[a]] [[a.b]] [[a.b.c]]" took 20 seconds.
//   * The number of values is limited. Parsing 4 MiB of "0," took 400 MiB.
class TableScan {
  public:
    explicit TableScan(std::string_view text) : text_(text) {}

    // Returns true if the text exceeds a limit, and then reports the first violation.
    bool exceeds_limits(Diagnostics& diagnostics) {
        while (offset_ < text_.size()) {
            const char c = text_[offset_];
            if (c == '"' || c == '\'') {
                skip_string();
                continue;
            }
            if (c == '#') {
                offset_ = std::min(text_.find('\n', offset_), text_.size());
                continue;
            }

            if (c == '.') ++dots_;
            if (dots_ >= kDottedPartsMax) {
                report(diagnostics, "a key of more than ", kDottedPartsMax, " dotted parts");
                return true;
            }

            const bool opens_header = c == '[' && line_is_blank_so_far_;
            if (!in_value_ && (c == '.' || opens_header)) ++parts_;
            if (parts_ > kTablePartsMax) {
                report(diagnostics, "more than ", kTablePartsMax, " table headers and dots in keys");
                return true;
            }

            count_value(c, opens_header);
            if (values_ > kFileValuesMax) {
                report(diagnostics, "more than ", kFileValuesMax, " settings and array elements");
                return true;
            }

            step(c);
            ++offset_;
        }
        return false;
    }

  private:
    // A value follows an equals sign, and the opening bracket and each comma of an array.
    void count_value(char c, bool may_open_header) {
        const bool in_header = brackets_.empty() ? may_open_header : brackets_.back() == kHeader;
        if (c == '[' || c == '{') brackets_ += in_header ? kHeader : c;
        if ((c == ']' || c == '}') && !brackets_.empty()) brackets_.pop_back();
        if (c == '=' || ((c == '[' || c == ',') && brackets_.ends_with('['))) ++values_;
    }

    void step(char c) {
        if (c == '\n') {
            dots_ = 0;
            line_is_blank_so_far_ = true;
            in_value_ = false;
            new_line(offset_);
            return;
        }
        if (c != ' ' && c != '\t') line_is_blank_so_far_ = false;
        if (std::string_view("=,[]{}").find(c) != std::string_view::npos) {
            dots_ = 0;
            in_value_ = c == '=';  // a key may follow '{' or ','
        }
    }

    void new_line(std::size_t at) {
        ++line_;
        line_start_ = at + 1;
    }

    void report(Diagnostics& diagnostics, std::string_view before, std::size_t max, std::string_view after) {
        const Position at{line_, static_cast<unsigned>(offset_ - line_start_ + 1)};
        diagnostics.error(at, "", std::string(before) + std::to_string(max) + std::string(after));
    }

    void skip_string() {
        const std::size_t end = end_of_string(text_, offset_);
        for (; offset_ < end; ++offset_) {
            if (text_[offset_] == '\n') new_line(offset_);
        }
        line_is_blank_so_far_ = false;
    }

    static constexpr char kHeader = 'h';

    std::string_view text_;
    std::string brackets_;  // the open ones
    std::size_t values_ = 0;
    std::size_t offset_ = 0;
    std::size_t line_start_ = 0;
    unsigned line_ = 1;
    std::size_t dots_ = 0;   // in this key
    std::size_t parts_ = 0;  // in all keys and headers
    bool line_is_blank_so_far_ = true;
    bool in_value_ = false;
};

Value convert(const toml::node& node);

Value convert_table(const toml::table& table) {
    Value out;
    out.kind = Value::Kind::kTable;
    out.members.reserve(table.size());
    for (const auto& [key, node] : table) {
        out.members.push_back({std::string(key.str()), begin_of(key.source()), convert(node)});
    }
    // The library sorts the members by key, so this restores the order of the file.
    std::stable_sort(out.members.begin(), out.members.end(),
                     [](const Member& a, const Member& b) { return a.at < b.at; });
    return out;
}

Value convert(const toml::node& node) {
    Value out;
    if (const auto* table = node.as_table()) {
        out = convert_table(*table);
    } else if (const auto* array = node.as_array()) {
        out.kind = Value::Kind::kArray;
        out.elements.reserve(array->size());
        for (const toml::node& element : *array)
            out.elements.push_back(convert(element));
    } else if (const auto* string = node.as_string()) {
        out.kind = Value::Kind::kString;
        out.string = string->get();
    } else if (const auto* integer = node.as_integer()) {
        out.kind = Value::Kind::kInteger;
        out.integer = integer->get();
    } else if (const auto* number = node.as_floating_point()) {
        out.kind = Value::Kind::kNumber;
        out.number = number->get();
    } else if (const auto* boolean = node.as_boolean()) {
        out.kind = Value::Kind::kBoolean;
        out.boolean = boolean->get();
    } else {
        out.kind = Value::Kind::kTime;
    }
    out.at = begin_of(node.source());
    return out;
}

}  // namespace

const Value* member_named(const Value& table, std::string_view key) {
    const auto it = std::find_if(table.members.begin(), table.members.end(),
                                 [&](const Member& m) { return m.key == key; });
    return it == table.members.end() ? nullptr : &it->value;
}

std::string_view kind_name(Value::Kind kind) {
    switch (kind) {
        case Value::Kind::kString:
            return "a string";
        case Value::Kind::kInteger:
            return "an integer";
        case Value::Kind::kNumber:
            return "a number";
        case Value::Kind::kBoolean:
            return "a boolean";
        case Value::Kind::kTime:
            return "a date or time";
        case Value::Kind::kArray:
            return "an array";
        case Value::Kind::kTable:
            return "a table";
    }
    return "a value";
}

std::size_t end_of_string(std::string_view text, std::size_t at) {
    const char quote = text[at];
    const std::string triple(3, quote);
    const bool multi_line = text.substr(at, 3) == triple;
    at += multi_line ? 3 : 1;
    while (at < text.size()) {
        const char c = text[at];
        if (c == '\\' && quote == '"' && at + 1 < text.size() && text[at + 1] != '\n') {
            at += 2;
        } else if (c == '\n' && !multi_line) {
            return at;  // not closed
        } else if (c == quote && (!multi_line || text.substr(at, 3) == triple)) {
            at += multi_line ? 3 : 1;
            // Up to two quotes may stand directly before the closing three.
            while (multi_line && at < text.size() && text[at] == quote)
                ++at;
            return at;
        } else {
            ++at;
        }
    }
    return at;
}

namespace {

// Returns advice to append to a syntax error from toml++, or "". For example, the library reports a missing
// closing quote as a control character (the newline) inside a string.
std::string hint_for(std::string_view description) {
    const bool line_end = description.find("control characters") != std::string_view::npos;
    if (line_end) return " (is a closing quote missing on this line?)";
    // An unquoted string is parsed as whatever its first character suggests: `30s` as a number, `tcp` as
    // `true`.
    for (const std::string_view type : {"value:", "decimal integer:", "floating-point:", "boolean:"}) {
        if (description.find("while parsing " + std::string(type)) != std::string_view::npos)
            return " (strings, durations and sizes need quotes, such as \"30s\")";
    }
    if (description.find("while parsing inline table") != std::string_view::npos) {
        return " (a table in braces must be on one line, with commas only between its settings; or give it "
               "a header, such as [route.match], with one setting per line)";
    }
    if (description.find("table header: cannot redefine") != std::string_view::npos) {
        for (const char* list : {"listener", "route", "cluster"}) {
            const std::string name = list;
            if (description.find("'" + name + "'") != std::string_view::npos)
                return " (write [[" + name + "]] for each " + name + ", with double brackets)";
        }
    }
    return "";
}

}  // namespace

Value parse_document(std::string_view text, Diagnostics& diagnostics) {
    if (TableScan(text).exceeds_limits(diagnostics)) return {};
    const toml::parse_result parsed = toml::parse(text);
    if (!parsed) {
        diagnostics.error(begin_of(parsed.error().source()), "",
                          "not valid TOML: " + std::string(parsed.error().description()) +
                              hint_for(parsed.error().description()));
        return {};
    }
    return convert(parsed.table());
}

}  // namespace outrider::config
