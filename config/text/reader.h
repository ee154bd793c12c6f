// Reads typed values from one TOML table, and reports each mistake with its position in the file. FieldReader
// and the rules in config/rules/ are built on this class.
//
// Invariants:
//   * Every mistake is reported once and reading continues. An invalid value keeps its default.
//   * Reading a key marks it as recognized. finish() reports all other keys as errors.
//   * Every read returns true if and only if the key is present and valid.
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

// The state that all readers of one file share.
struct ReadContext {
    Diagnostics& diagnostics;
    const EnvLookup& env;

    // Returns the index from which an error suggests the right table for an unrecognized setting. May be
    // null.
    const KeyIndex& (*all_keys)() = nullptr;

    // Counts the unrecognized settings that have gotten a hint.
    std::size_t hints_given = 0;
};

class TableReader {
  public:
    // `table` must be of kind kTable. `context` and `table` must outlive the reader. `path` is the table's
    // dotted path, which is "" for the root.
    TableReader(ReadContext& context, const Value& table, std::string path);

    // Returns whether the table has the key, with a valid value or not.
    bool has(std::string_view key);

    // Lists the keys that were asked for so far. A key may appear more than once.
    const std::vector<std::string>& known() const { return known_; }

    // Returns whether the key has a value of that kind. Reports nothing.
    bool holds(std::string_view key, Value::Kind kind);

    // Returns the key's string with its variables replaced, or nothing if the key holds no string. Unlike the
    // other functions, peek() neither reports a mistake nor makes the key known.
    std::optional<std::string> peek(std::string_view key) const;

    // Returns has(key). A missing key is reported at the table's header, together with `example`.
    bool require_key(std::string_view key, std::string_view example);

    // Each of these, and integer(), stores the key's value in `out` and returns true. An absent key yields
    // false. A wrong type or a value outside `range` is reported, and also yields false. The error for
    // a wrong type shows `allowed`, which describes the valid strings.
    bool text(std::string_view key, std::string& out, std::string_view allowed = {});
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

    // Returns the index of the key's value in `words`. Returns nothing for an absent key, or after reporting
    // any other value.
    std::optional<std::size_t> word_index(std::string_view key, const std::vector<std::string>& words);

    // Reads a string, and stores in `out` what `parse` (syntax.h) makes of it. The parser's
    // error is reported.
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

    // Reads an array of strings, and appends to `out` what `parse` makes of each. `count` bounds the array's
    // length. An invalid element is reported and skipped, and makes the result false.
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

    // With kAsText, an element of an array may also be an integer, which is read as its decimal text.
    enum class Integers : std::uint8_t { kRefused, kAsText };

    // Works like list(), but passes each string to `take`. An error from `take` is reported at that element.
    bool for_each_text(std::string_view key, Range<std::size_t> count, Integers integers,
                       FunctionRef<Result<void>(std::string_view)> take);

    // Returns a sub-table, or nothing when the key is absent or has another type (which is reported).
    std::optional<TableReader> table(std::string_view key);

    // Returns a reader for each table of the array [[key]], or none if there are more than count.max. A
    // single [key] is reported but still returned, so that the mistakes inside are found too.
    std::vector<TableReader> tables(std::string_view key, Range<std::size_t> count);

    // Calls `visit` for each key of the sub-table `key`, whose keys the user chooses. `visit` gets the reader
    // of the sub-table. With more than `max` keys, an error is reported and nothing is visited.
    void for_each_key(std::string_view key, std::size_t max,
                      const std::function<void(TableReader&, const std::string&)>& visit);

    // Reads one string, or an array of 1 to `max` strings, and appends the values to `out`.
    bool texts(std::string_view key, std::size_t max, std::vector<std::string>& out);

    // FieldReader calls these two to record its results for the rules, which run later. adopt() keeps the
    // reader of a sub-table.
    void mark_invalid(std::string_view key) { invalid_.emplace(key); }
    void adopt(std::string_view key, TableReader inner);

    // These two return what FieldReader has found. Both return false for an absent key.
    bool has_valid(std::string_view key) { return has(key) && !has_error(key); }
    bool has_error(std::string_view key) const { return invalid_.contains(key); }

    // Returns the adopted readers of the tables under `key`, in file order.
    std::span<TableReader> children(std::string_view key);

    // Returns the first of children(key), or null if there is none.
    TableReader* child(std::string_view key);

    // Reports an error at the key's value, or at this table if the key is absent.
    void error(std::string_view key, std::string_view reason);

    // Reports an error about this table as a whole.
    void error_here(std::string_view reason);

    // Reports that the value of the key `low` exceeds that of the key `high`. The two texts are those values.
    // The error points at `low` if the file has that key, and otherwise at `high`.
    void error_above(std::string_view low, std::string_view low_text, std::string_view high,
                     std::string_view high_text);

    void warning(std::string_view key, std::string_view reason);

    // Reports as unknown every key that was not asked for.
    void finish();

    const std::string& path() const { return path_; }

    // Returns the dotted path of a key of this table, such as "route[2].timeout".
    std::string path_of(std::string_view key) const;

  private:
    // Reads a string with a unit. `expected` describes the type for an error, and `unit` is suggested to a
    // user who wrote a bare integer.
    template <typename T>
    bool quantity(std::string_view key, T& out, Range<T> range, Result<T> (*parse)(std::string_view),
                  const char* expected, const char* unit);

    // Makes the key known and records its position. Returns null if the key is absent.
    const Member* find(std::string_view key);

    // Returns whether the member is of that kind. If not, reports "expected WANTED, found ...", and `hint`.
    // Without a hint, the error shows an example of the setting, if a topic has one.
    bool expect(const Member& member, Value::Kind kind, std::string_view wanted, std::string_view hint = {});

    // Stores the string in `out` with its variables replaced, or reports at `path` and returns false.
    bool expand(const Value& value, const std::string& path, std::string& out);

    std::optional<std::int64_t> integer_within(std::string_view key, std::int64_t min, std::int64_t max);

    ReadContext& context_;
    const Value* table_;
    std::string path_;
    std::vector<std::string> known_;
    std::vector<bool> asked_;  // parallel to table_->members
    std::set<std::string, std::less<>> invalid_;
    std::map<std::string, std::vector<TableReader>, std::less<>> children_;
};

}  // namespace outrider::config
