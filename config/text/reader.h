// Reads one TOML table into settings: types, ranges, unknown keys, positions.
//
// Invariants:
//   * Every mistake is reported once and reading continues. An invalid value keeps its default.
//   * Asking for a key makes it known. finish() reports all other keys.
//   * Every read returns true exactly when the key is present and valid.
//   * Environment variables are substituted before a string is parsed.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"
#include "base/units.h"
#include "config/text/diagnostics.h"
#include "config/text/document.h"
#include "config/text/environment.h"
#include "config/text/fields.h"

namespace outrider::config {

// Maps a key to the tables that know it: "retry" -> {"[[route]]"}. The root's own keys are not in it.
using KeyIndex = std::map<std::string, std::set<std::string>, std::less<>>;

struct ReadContext {
    Diagnostics& diagnostics;
    const EnvLookup& env;
    // Says where an unknown key belongs. Called only for such a key.
    const KeyIndex& (*all_keys)() = nullptr;
};

class TableReader {
  public:
    // `table` must be of kind kTable and outlive the reader. `path` is "" for the root.
    TableReader(ReadContext& context, const Value& table, std::string path);

    bool has(std::string_view key);
    // Lists the keys that were asked for so far. A key may appear more than once.
    const std::vector<std::string>& known() const { return known_; }
    // Says whether the key has a value of that kind. Reports nothing.
    bool holds(std::string_view key, Value::Kind kind);
    // Returns the key's string, if it has one. Reports nothing.
    std::optional<std::string> peek(std::string_view key) const;
    // Reports a missing key at the table's header.
    bool require_key(std::string_view key, std::string_view example);

    bool text(std::string_view key, std::string& out);
    bool boolean(std::string_view key, bool& out);
    bool duration(std::string_view key, Duration& out, Range<Duration> range);
    bool size(std::string_view key, Bytes& out, Range<Bytes> range);
    bool number(std::string_view key, double& out, Range<double> range);

    template <typename T>
    bool integer(std::string_view key, T& out, Range<T> range) {
        const auto value =
            integer_within(key, static_cast<std::int64_t>(range.min), static_cast<std::int64_t>(range.max));
        if (value) out = static_cast<T>(*value);
        return value.has_value();
    }

    // Reads one word of a closed set, and returns its index.
    std::optional<std::size_t> word_index(std::string_view key, const std::vector<std::string>& words);

    // Reads a string that has its own grammar (syntax.h).
    template <typename T, typename Out>
    bool parsed(std::string_view key, Out& out, Result<T> (*parse)(std::string_view)) {
        std::string raw;
        if (!text(key, raw)) return false;
        Result<T> value = parse(raw);
        if (!value) {
            error(key, value.error().message);
            return false;
        }
        out = std::move(*value);
        return true;
    }

    // list() reads an array of `count` strings with a grammar. Invalid elements are reported and skipped.
    template <typename T>
    bool list(std::string_view key, std::vector<T>& out, Result<T> (*parse)(std::string_view),
              Range<std::size_t> count) {
        return for_each_text(key, count, Integers::kRefused, [&](std::string_view raw) -> Result<void> {
            Result<T> value = parse(raw);
            if (!value) return value.error();
            out.push_back(std::move(*value));
            return {};
        });
    }
    // Passes each string of an array to `take`, and reports its errors. With Integers::kAsText an element may
    // also be an integer, which `take` gets in decimal.
    enum class Integers : std::uint8_t { kRefused, kAsText };
    bool for_each_text(std::string_view key, Range<std::size_t> count, Integers integers,
                       FunctionRef<Result<void>(std::string_view)> take);

    // Returns a sub-table, or nothing when the key is absent or has another type (which is reported).
    std::optional<TableReader> table(std::string_view key);
    // Reads an array of `count` tables. A single table is reported but still read, so its mistakes show too.
    std::vector<TableReader> tables(std::string_view key, Range<std::size_t> count);

    // Calls f(reader, key) for each key of a table with free-form keys. f reads the key from `reader`.
    void for_each_key(std::string_view key, std::size_t max,
                      const std::function<void(TableReader&, const std::string&)>& f);
    // Reads a string or an array of strings, and appends the values to `out`.
    bool texts(std::string_view key, std::size_t max, std::vector<std::string>& out);

    // FieldReader records its results with these two, for the rules that run after it.
    void mark_invalid(std::string_view key) { invalid_.emplace(key); }
    void adopt(std::string_view key, TableReader inner);
    // An absent key is neither valid nor invalid.
    bool valid(std::string_view key) { return has(key) && !invalid(key); }
    bool invalid(std::string_view key) const { return invalid_.contains(key); }
    // These return the adopted readers of the tables under a key, in file order. child() is null without one.
    std::span<TableReader> children(std::string_view key);
    TableReader* child(std::string_view key);

    void error(std::string_view key, std::string_view reason);
    void error_here(std::string_view reason);
    // Reports that `low` exceeds `high`. The error points at `low` if the file has that key, else at `high`.
    void error_above(std::string_view low, std::string_view low_text, std::string_view high,
                     std::string_view high_text);
    void warning(std::string_view key, std::string_view reason);

    // Reports every key that was not asked for. A removed key gets advice.
    void finish();

    const std::string& path() const { return path_; }
    std::string path_of(std::string_view key) const;

  private:
    template <typename T>
    bool quantity(std::string_view key, T& out, Range<T> range, Result<T> (*parse)(std::string_view),
                  const char* expected);
    const Member* find(std::string_view key);
    bool expect(const Member& member, Value::Kind kind, std::string_view wanted);
    bool expand(const Value& value, const std::string& path, std::string& out);
    std::optional<std::int64_t> integer_within(std::string_view key, std::int64_t min, std::int64_t max);

    ReadContext& context_;
    const Value* table_;
    std::string path_;
    std::vector<std::string> known_;
    std::vector<bool> asked_;  // for each member of the table
    std::set<std::string, std::less<>> invalid_;
    std::map<std::string, std::vector<TableReader>, std::less<>> children_;
};

}  // namespace outrider::config
