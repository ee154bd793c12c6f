#include "config/text/reader.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/check.h"
#include "base/contains.h"
#include "config/text/environment.h"
#include "config/text/suggest.h"
#include "config/text/syntax.h"

namespace outrider::config {
namespace {

// Returns advice for a user who wrote a bare integer where a unit is needed, and otherwise "".
std::string missing_unit_hint(const Value& found, const char* unit) {
    if (found.kind != Value::Kind::kInteger) return "";
    return "; a unit is needed: \"" + std::to_string(found.integer) + unit + "\"";
}

// Returns advice for a user who wrote a string where an integer or a boolean is needed, and otherwise "".
std::string_view needless_quotes_hint(const Value& found) {
    return found.kind == Value::Kind::kString ? "; write it without quotes" : "";
}

// The maximum number of tables that a hint lists. A longer list would not be useful.
constexpr std::size_t kTablesNamedMax = 3;

// Returns a hint such as "; 'retry' belongs in [[route]]", or "".
// If many tables have the key, the hint names only those in the same section as `path`, such as
// [route.match].
std::string belongs_in(std::string_view key, std::string_view path, const KeyIndex& index) {
    const auto found = index.find(key);
    if (found == index.end()) return "";
    const std::string section = "[" + std::string(path.substr(0, path.find_first_of("[."))) + ".";
    std::string out;
    for (const std::string& header : found->second) {
        if (found->second.size() > kTablesNamedMax && !header.starts_with(section)) continue;
        out += (out.empty() ? "; " + in_quotes(key) + " belongs in " : " or ") + header;
    }
    return out;
}

// Returns a hint that names the replacement of a setting that an earlier release had, or "".
std::string_view removed_setting_hint(std::string_view table_path, std::string_view key) {
    if (key != "concurrency" || !table_path.starts_with("route[")) return "";
    return "; the adaptive concurrency limit was removed in 0.9, so delete this table and set max_requests "
           "in [cluster.limits] instead";
}

}  // namespace

TableReader::TableReader(ReadContext& context, const Value& table, std::string path)
    : context_(context), table_(&table), path_(std::move(path)), asked_(table.members.size()) {
    require(table.kind == Value::Kind::kTable, "a TableReader reads a table");
    // The table's position is recorded, so that later checks can point at its header.
    if (!path_.empty()) context_.diagnostics.locate(path_, table.at);
}

std::string TableReader::path_of(std::string_view key) const {
    return path_.empty() ? key_text(key) : path_ + "." + key_text(key);
}

const Member* TableReader::find(std::string_view key) {
    if (known_.empty() || known_.back() != key) known_.emplace_back(key);
    for (std::size_t i = 0; i < asked_.size(); ++i) {
        const Member& member = table_->members[i];
        if (member.key != key) continue;
        if (!asked_[i]) context_.diagnostics.locate(path_of(key), member.value.at);
        asked_[i] = true;
        return &member;
    }
    return nullptr;
}

bool TableReader::has(std::string_view key) {
    return find(key) != nullptr;
}

bool TableReader::holds(std::string_view key, Value::Kind kind) {
    const Member* member = find(key);
    return member != nullptr && member->value.kind == kind;
}

std::optional<std::string> TableReader::peek(std::string_view key) const {
    for (const Member& member : table_->members) {
        if (member.key == key && member.value.kind == Value::Kind::kString)
            return expand_environment(member.value.string, context_.env).text;
    }
    return std::nullopt;
}

bool TableReader::require_key(std::string_view key, std::string_view example) {
    if (has(key)) return true;
    context_.diagnostics.error(table_->at, path_of(key),
                               "missing; it is required (" + std::string(example) + ")");
    return false;
}

bool TableReader::expect(const Member& member, Value::Kind kind, std::string_view wanted,
                         std::string_view hint) {
    if (member.value.kind == kind) return true;
    context_.diagnostics.error(member.value.at, path_of(member.key),
                               "expected " + std::string(wanted) + ", found " +
                                   std::string(kind_name(member.value.kind)) + std::string(hint));
    return false;
}

bool TableReader::expand(const Value& value, const std::string& path, std::string& out) {
    Expansion expansion = expand_environment(value.string, context_.env);
    for (const std::string& reason : expansion.errors) {
        context_.diagnostics.error(value.at, path, reason);
    }
    if (!expansion.errors.empty()) return false;
    out = std::move(expansion.text);
    return true;
}

bool TableReader::text(std::string_view key, std::string& out) {
    const Member* member = find(key);
    if (member == nullptr) return false;
    const bool is_integer = member->value.kind == Value::Kind::kInteger;
    return expect(*member, Value::Kind::kString, "a string", is_integer ? "; put it in quotes" : "") &&
           expand(member->value, path_of(key), out);
}

bool TableReader::boolean(std::string_view key, bool& out) {
    const Member* member = find(key);
    if (member == nullptr) return false;
    if (!expect(*member, Value::Kind::kBoolean, "true or false", needless_quotes_hint(member->value)))
        return false;
    out = member->value.boolean;
    return true;
}

template <typename T>
bool TableReader::quantity(std::string_view key, T& out, Range<T> range, Result<T> (*parse)(std::string_view),
                           const char* expected, const char* unit) {
    const Member* member = find(key);
    if (member == nullptr) return false;
    if (!expect(*member, Value::Kind::kString, expected, missing_unit_hint(member->value, unit)))
        return false;
    std::string raw;
    if (!expand(member->value, path_of(key), raw)) return false;

    const Result<T> value = parse(raw);
    if (!value) {
        error(key, value.error().message);
        return false;
    }
    if (value.value() < range.min || value.value() > range.max) {
        error(key, raw + " is out of range (" + outrider::to_string(range.min) + " to " +
                       outrider::to_string(range.max) + ")");
        return false;
    }
    out = value.value();
    return true;
}

bool TableReader::duration(std::string_view key, Duration& out, Range<Duration> range) {
    return quantity(key, out, range, parse_duration, "a duration such as \"250ms\"", /*unit=*/"s");
}

bool TableReader::size(std::string_view key, Bytes& out, Range<Bytes> range) {
    return quantity(key, out, range, parse_bytes, "a size such as \"64KiB\"", /*unit=*/"B");
}

bool TableReader::number(std::string_view key, double& out, Range<double> range) {
    const Member* member = find(key);
    if (member == nullptr) return false;

    double value = 0;
    if (member->value.kind == Value::Kind::kInteger) {
        value = static_cast<double>(member->value.integer);
    } else if (expect(*member, Value::Kind::kNumber, "a number")) {
        value = member->value.number;
    } else {
        return false;
    }

    if (!(value >= range.min && value <= range.max)) {  // so that NaN is refused
        error(key, number_text(value) + " is out of range (" + number_text(range.min) + " to " +
                       number_text(range.max) + ")");
        return false;
    }
    out = value;
    return true;
}

std::optional<std::int64_t> TableReader::integer_within(std::string_view key, std::int64_t min,
                                                        std::int64_t max) {
    const Member* member = find(key);
    if (member == nullptr) return std::nullopt;
    if (!expect(*member, Value::Kind::kInteger, "an integer", needless_quotes_hint(member->value)))
        return std::nullopt;

    const std::int64_t value = member->value.integer;
    if (value < min || value > max) {
        error(key, std::to_string(value) + " is out of range (" + std::to_string(min) + " to " +
                       std::to_string(max) + ")");
        return std::nullopt;
    }
    return value;
}

std::optional<std::size_t> TableReader::word_index(std::string_view key,
                                                   const std::vector<std::string>& words) {
    std::string raw;
    if (!text(key, raw)) return std::nullopt;
    const auto it = std::find(words.begin(), words.end(), raw);
    if (it != words.end()) return static_cast<std::size_t>(it - words.begin());
    error(key, in_quotes(raw) + " is not one of: " + joined(words, ", ") + did_you_mean(raw, words));
    return std::nullopt;
}

bool TableReader::for_each_text(std::string_view key, Range<std::size_t> count, Integers integers,
                                FunctionRef<Result<void>(std::string_view)> take) {
    const Member* member = find(key);
    if (member == nullptr) return false;
    const bool lone_integer = integers == Integers::kAsText && member->value.kind == Value::Kind::kInteger;
    const std::string wanted = lone_integer
                                   ? "an array such as [" + std::to_string(member->value.integer) + "]"
                                   : "an array of strings";
    const bool lone_string = member->value.kind == Value::Kind::kString;
    if (!expect(*member, Value::Kind::kArray, wanted, lone_string ? "; put it in square brackets" : ""))
        return false;

    const std::vector<Value>& elements = member->value.elements;
    if (elements.size() < count.min) {
        error(key, "is empty; add at least one element or omit this setting");
        return false;
    }
    if (elements.size() > count.max) {
        error(key, "has more than " + std::to_string(count.max) + " elements");
        return false;
    }

    bool all_valid = true;
    for (std::size_t i = 0; i < elements.size(); ++i) {
        const Value& element = elements[i];
        const std::string path = indexed(path_of(key), i);
        context_.diagnostics.locate(path, element.at);
        std::string raw;
        if (element.kind == Value::Kind::kInteger && integers == Integers::kAsText) {
            raw = std::to_string(element.integer);
        } else if (element.kind != Value::Kind::kString) {
            context_.diagnostics.error(element.at, path,
                                       "expected a string, found " + std::string(kind_name(element.kind)));
            all_valid = false;
            continue;
        } else if (!expand(element, path, raw)) {
            all_valid = false;
            continue;
        }

        if (const Result<void> taken = take(raw); !taken) {
            context_.diagnostics.error(element.at, path,
                                       taken.error().message + std::string(missing_braces_hint(raw)));
            all_valid = false;
        }
    }
    return all_valid;
}

std::optional<TableReader> TableReader::table(std::string_view key) {
    const Member* member = find(key);
    if (member == nullptr) return std::nullopt;
    const Value& value = member->value;
    if (value.kind == Value::Kind::kArray && value.elements.size() == 1 &&
        value.elements.front().kind == Value::Kind::kTable) {
        error(key, "can be given only once; write [" + path_of(key) + "], not [[" + path_of(key) + "]]");
        return TableReader(context_, value.elements.front(), path_of(key));
    }
    const std::string form = "; write " + key_text(key) + " = { SETTING = VALUE }";
    if (!expect(*member, Value::Kind::kTable, "a table", form)) return std::nullopt;
    return TableReader(context_, value, path_of(key));
}

std::vector<TableReader> TableReader::tables(std::string_view key, Range<std::size_t> count) {
    std::vector<TableReader> out;
    const Member* member = find(key);
    if (member == nullptr) return out;
    const Value& value = member->value;
    const std::string path = path_of(key);
    if (value.kind == Value::Kind::kTable) {
        context_.diagnostics.error(value.at, path,
                                   "is a list of tables; write [[" + path + "]], not [" + path + "]");
        out.emplace_back(context_, value, indexed(path, 0));
        return out;
    }

    if (!expect(*member, Value::Kind::kArray, "an array of tables")) return out;
    if (value.elements.size() < count.min) error(key, "is empty; at least one is needed");
    if (value.elements.size() > count.max) {
        error(key, "has more entries than the maximum of " + std::to_string(count.max));
        return out;
    }

    out.reserve(value.elements.size());
    for (std::size_t i = 0; i < value.elements.size(); ++i) {
        const Value& element = value.elements[i];
        if (element.kind == Value::Kind::kTable) {
            out.emplace_back(context_, element, indexed(path, i));
        } else {
            context_.diagnostics.error(element.at, indexed(path, i),
                                       "expected a table, found " + std::string(kind_name(element.kind)));
        }
    }
    return out;
}

void TableReader::for_each_key(std::string_view key, std::size_t max,
                               const std::function<void(TableReader&, const std::string&)>& visit) {
    std::optional<TableReader> inner = table(key);
    if (!inner) return;
    if (inner->table_->members.size() > max) {
        error(key, "has more than " + std::to_string(max) + " keys");
        return;
    }
    for (const Member& member : inner->table_->members)
        visit(*inner, member.key);
}

bool TableReader::texts(std::string_view key, std::size_t max, std::vector<std::string>& out) {
    const Member* member = find(key);
    if (member == nullptr) return false;
    if (member->value.kind == Value::Kind::kArray) {
        return list(key, out, parse_any_text, {1, max});
    }
    std::string value;
    if (!expect(*member, Value::Kind::kString, "a string or an array of strings") ||
        !expand(member->value, path_of(key), value)) {
        return false;
    }
    out.push_back(std::move(value));
    return true;
}

void TableReader::adopt(std::string_view key, TableReader inner) {
    children_[std::string(key)].push_back(std::move(inner));
}

std::span<TableReader> TableReader::children(std::string_view key) {
    const auto found = children_.find(key);
    if (found == children_.end()) return {};
    return found->second;
}

TableReader* TableReader::child(std::string_view key) {
    const std::span<TableReader> all = children(key);
    return all.empty() ? nullptr : &all.front();
}

void TableReader::error(std::string_view key, std::string_view reason) {
    context_.diagnostics.error(path_of(key), reason);
}

void TableReader::error_above(std::string_view low, std::string_view low_text, std::string_view high,
                              std::string_view high_text) {
    const bool at_low = has(low);
    const std::string_view other = at_low ? high : low;
    std::string reason(at_low ? low_text : high_text);
    reason.append(at_low ? " is above " : " is below ").append(other).append(" (");
    reason.append(at_low ? high_text : low_text).append(has(other) ? ")" : ", the default)");
    error(at_low ? low : high, reason);
}

void TableReader::error_here(std::string_view reason) {
    context_.diagnostics.error(table_->at, path_, reason);
}

void TableReader::warning(std::string_view key, std::string_view reason) {
    context_.diagnostics.warning(path_of(key), reason);
}

void TableReader::finish() {
    std::size_t unknown = 0;
    for (std::size_t i = 0; i < asked_.size(); ++i) {
        if (asked_[i]) continue;

        ++unknown;
        // Further diagnostics would be dropped. One beyond the limit is needed to trigger the overflow
        // notice.
        if (unknown > kDiagnosticsMax + 1) return;

        const Member& member = table_->members[i];
        std::string hint = context_.diagnostics.full() ? "" : did_you_mean(member.key, known_);
        // A top-level [[clusters]] means [[cluster]], and not the setting of a route.
        const bool is_plural_of_section = path_.empty() && member.key.ends_with('s') &&
                                          contains(known_, member.key.substr(0, member.key.size() - 1));
        if (context_.all_keys != nullptr && !is_plural_of_section)
            hint += belongs_in(member.key, path_, context_.all_keys());
        hint += removed_setting_hint(path_, member.key);
        context_.diagnostics.unknown_key(member.at, path_of(member.key), hint);
    }
}

}  // namespace outrider::config
