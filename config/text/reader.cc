#include "config/text/reader.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/check.h"
#include "base/secret.h"
#include "config/text/credentials.h"
#include "config/text/environment.h"
#include "config/text/setting_topics.h"
#include "config/text/suggest.h"
#include "config/text/syntax.h"
#include "config/text/unknown_setting.h"

namespace outrider::config {
namespace {

// Limits how many unknown settings get a hint. Each hint searches all of setting_topics_table.cc, so a file
// with many unknown settings could otherwise block the main loop.
constexpr std::size_t kHintsMax = 50;

// Returns advice for a user who wrote a bare integer where a unit is needed, and otherwise "".
std::string missing_unit_hint(const Value& found, const char* unit) {
    if (found.kind != Value::Kind::kInteger) return "";
    return "; a unit is needed: \"" + std::to_string(found.integer) + unit + "\"";
}

// Returns advice for a user who put a number or a boolean in quotes, and otherwise "".
std::string_view needless_quotes_hint(const Value& found) {
    if (found.kind != Value::Kind::kString) return "";
    const std::string& text = found.string;
    const bool is_number = !text.empty() && text.find_first_not_of("0123456789.") == std::string::npos;
    return is_number || text == "true" || text == "false" ? "; write it without quotes" : "";
}

// Returns a hint such as "; for example, write retry = { attempts = 3 }", or "".
std::string example_hint(std::string_view table_path, std::string_view key) {
    const std::string_view example = example_of(table_name(table_path), key);
    return example.empty() ? "" : "; for example, write " + std::string(example);
}

// Returns the settings of the table under `header`, in alphabetical order.
std::vector<std::string> settings_under(const std::string& header, const KeyIndex& index) {
    std::vector<std::string> settings;
    for (const auto& [key, headers] : index) {
        if (headers.contains(header)) settings.push_back(key);
    }
    return settings;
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
    const std::string advice = hint.empty() ? example_hint(path_, member.key) : std::string(hint);
    context_.diagnostics.error(
        member.value.at, path_of(member.key),
        "expected " + std::string(wanted) + ", found " + std::string(kind_name(member.value.kind)) + advice);
    return false;
}

bool TableReader::expand(const Value& value, const std::string& path, std::string& out) {
    Expansion expansion = expand_environment(value.string, context_.env);
    for (const std::string& reason : expansion.errors) {
        context_.diagnostics.error(value.at, path, reason);
    }
    if (!expansion.errors.empty()) return false;
    out = std::move(expansion.text);

    const std::string stray = stray_character(out);
    const std::string key = path.substr(path.rfind('.') + 1);
    const bool is_secret = carries_credentials(key) || key.find("keys") != std::string::npos;
    if (!stray.empty() && (is_secret || refers_to_file(value.string))) {
        const char* const advice =
            key.starts_with("encryption_keys") ? "; rotate to the clean key, as in docs/retention.md" : "";
        context_.diagnostics.warning(value.at, path, stray + advice);
    }
    return true;
}

bool TableReader::text(std::string_view key, std::string& out, std::string_view allowed) {
    const Member* member = find(key);
    if (member == nullptr) return false;
    if (member->value.kind == Value::Kind::kString) return expand(member->value, path_of(key), out);

    std::string hint = member->value.kind == Value::Kind::kInteger ? "; put it in quotes" : "";
    if (!allowed.empty()) hint.append("; allowed values: ").append(allowed);
    return expect(*member, Value::Kind::kString, "a string", hint + example_hint(path_, key));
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
    } else if (expect(*member, Value::Kind::kNumber, "a number", needless_quotes_hint(member->value))) {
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
    const Member* member = find(key);
    if (member == nullptr) return std::nullopt;
    // List all the words. The usual hints do not fit: adding quotes would not make the value valid, and an
    // example would favor one word.
    if (member->value.kind != Value::Kind::kString) {
        error(key, "expected one of \"" + joined(words, "\", \"") + "\", found " +
                       std::string(kind_name(member->value.kind)));
        return std::nullopt;
    }

    std::string raw;
    if (!expand(member->value, path_of(key), raw)) return std::nullopt;
    const auto it = std::find(words.begin(), words.end(), raw);
    if (it != words.end()) return static_cast<std::size_t>(it - words.begin());

    std::string hint = did_you_mean(raw, words);
    // An invalid mode, such as "exactly_once", may name a feature that another setting turns on. If so, point
    // to that setting.
    if (hint.empty() && key == "mode" && context_.all_keys != nullptr && !context_.diagnostics.full()) {
        if (const Topic* const topic = topic_named(table_name(path_), raw)) hint = "; " + advice_of(*topic);
    }
    error(key, in_quotes(raw) + " is not one of: " + joined(words, ", ") + hint);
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
        // Do not suggest removing the setting. For example, removing `callers = []` would allow every caller.
        error(key, "is empty; add at least one element");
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
            const char* const quotes = element.kind == Value::Kind::kInteger ? "; put it in quotes" : "";
            context_.diagnostics.error(element.at, path,
                                       "expected a string, found " + std::string(kind_name(element.kind)) +
                                           quotes + example_hint(path_, key));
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
    if (value.kind == Value::Kind::kTable) return TableReader(context_, value, path_of(key));

    std::string hint = example_hint(path_, key);
    if (hint.empty()) hint = "; write " + key_text(key) + " = { SETTING = VALUE }";
    if (context_.all_keys != nullptr) {
        const auto settings = settings_under("[" + table_name(path_of(key)) + "]", context_.all_keys());
        if (!settings.empty()) hint += "; this table can have: " + joined(settings, ", ");
    }
    expect(*member, Value::Kind::kTable, "a table", hint);
    return std::nullopt;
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

    const std::string form = path_.empty() ? "; start each one with the line [[" + path + "]]" : "";
    if (!expect(*member, Value::Kind::kArray, "an array of tables", form)) return out;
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
            context_.diagnostics.error(
                element.at, indexed(path, i),
                "expected a table, found " + std::string(kind_name(element.kind)) + example_hint(path_, key));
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
        // Stop once further diagnostics would be dropped. Report one more than the limit, so that the user
        // gets the "too many problems" notice.
        if (unknown > kDiagnosticsMax + 1) return;

        const Member& member = table_->members[i];
        const KeyIndex* const index = context_.all_keys == nullptr ? nullptr : &context_.all_keys();
        const bool wants_hint = !context_.diagnostics.full() && context_.hints_given < kHintsMax;
        if (wants_hint) ++context_.hints_given;
        const std::string hint = wants_hint ? unknown_setting_hint(path_, member.key, known_, index) : "";
        context_.diagnostics.unknown_key(member.at, path_of(member.key), hint);
    }
}

}  // namespace outrider::config
