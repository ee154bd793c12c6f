// Defines the interface for declaring settings.
//
// Each struct in config/settings/ has a describe() in its .cc file, which presents every key to a
// FieldVisitor: its name, its member, its range and its documentation. The member's initializer is the
// default. The reader, /config, the list of changes that need a restart, the key tables of
// docs/settings/README.md and the JSON Schema are all visitors, so adding a setting takes only a
// struct member and one call in describe().
//
// Invariants:
//   * describe() itself changes nothing. A member changes only when a visitor parses a value or adds a table.
//   * Keys are visited in the order in which /config writes them.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/result.h"
#include "base/time.h"
#include "base/units.h"
#include "config/text/values.h"

namespace outrider::config {

using namespace std::chrono_literals;  // NOLINT: literals only

inline constexpr std::uint64_t kKiB = 1024;
inline constexpr std::uint64_t kMiB = 1024 * kKiB;
inline constexpr std::uint64_t kGiB = 1024 * kMiB;

// The allowed values of a number, or the allowed lengths of a list. Both ends are included.
template <typename T>
struct Range {
    T min;
    T max;
};

// One of the words that a key accepts, and the value for which that word stands.
template <typename E>
struct Choice {
    std::string_view word;
    E value;
};

// Everything that a declaration says about a key, apart from its type and range. Only `doc` is mandatory.
struct Notes {
    // If set, the key is required, and the error for a missing key shows this example.
    std::string_view required{};

    // If set, this text describes what an absent key means, and the reference shows it as the default.
    // /config then omits the key while its member is empty or 0.
    std::string_view unset{};

    // Describes the allowed values of a string or of a list's elements, for the reference. For other types,
    // the reference shows this text instead of the range.
    std::string_view values{};

    // A reload does not apply a change of this key or table.
    bool restart = false;

    // /config writes "***" instead of the value.
    bool secret = false;

    // The elements of this list may also be integers.
    bool numbers = false;

    // The file may give a single string instead of a list with one element.
    bool or_string = false;

    // If not null, the file may give true or false instead of a list. The boolean is stored here.
    bool* or_boolean = nullptr;

    // If not null, the file may give false instead of this table. The pointee says whether it does.
    bool* off = nullptr;

    // /config writes this table as { key = value }, not under a header.
    bool inlined = false;

    // FieldReader skips the value. A rule in config/rules/ reads it, because the rule's diagnostics need the
    // text as it was written.
    bool read_by_rule = false;

    // False while the value of another key makes this key unknown.
    bool known = true;

    // False while the value of another key makes this key meaningless. /config then omits the key, because
    // the output must load again.
    bool shown = true;

    // If not null, it points to whether the file gives this key, which a reader updates. /config writes a
    // comment with `unset` in place of a key that is not given.
    bool* given = nullptr;

    // Documents the key in Markdown, for the reference and for editors. Links are
    // relative to docs/settings/.
    std::string_view doc{};
};

// The entries of a table whose keys the user chooses. A rule in config/rules/ reads such a table.
using Entries = std::vector<std::pair<std::string, std::string>>;

// Says what the entries of a map are. Printers hide the credentials among both kinds of headers.
enum class MapKind : std::uint8_t {
    kStrings,
    kHeaders,      // one value for each name
    kHeaderLists,  // a name may repeat
};

class FieldVisitor;

// Gives a visitor access to the tables under one key, without their C++ type. The functions in this struct
// are valid only during on_tables().
struct Tables {
    enum class Shape : std::uint8_t {
        kFixed,     // [key], with defaults if absent
        kOptional,  // [key]
        kArray,     // [[key]]
        kNamed,     // [key.NAME]
    };
    Shape shape;

    // Counts the tables that the settings hold now.
    std::size_t size;

    // Presents the keys of the table at `index`, which must be below `size`.
    FunctionRef<void(FieldVisitor&, std::size_t index)> visit;

    // Creates a table with its defaults, and visits it. Only kNamed uses the name.
    FunctionRef<void(FieldVisitor&, std::string_view name)> add;

    // Bounds the number of tables that a file may have.
    Range<std::size_t> count{0, 1};

    std::vector<std::string> names{};  // kNamed only

    // If set, this is the error for a file that writes [key] where [key.NAME] is required.
    std::string_view unnamed{};
};

// describe() calls the public functions. A visitor implements the virtual ones.
class FieldVisitor {
  public:
    using Key = std::string_view;

    // A parser such as those of syntax.h.
    template <typename T>
    using Grammar = Result<T> (*)(std::string_view);

    // Parses one string and stores the result in the member, or returns the parser's error.
    using Parse = FunctionRef<Result<void>(std::string_view)>;

    explicit FieldVisitor(Secrets secrets = Secrets::kShow) : secrets_(secrets) {}
    virtual ~FieldVisitor() = default;

    // Each of these declares a key whose value is stored in `value`.
    virtual void field(Key key, bool& value, const Notes& notes) = 0;
    virtual void field(Key key, int& value, Range<int> range, const Notes& notes) = 0;
    virtual void field(Key key, std::uint32_t& value, Range<std::uint32_t> range, const Notes& notes) = 0;
    virtual void field(Key key, double& value, Range<double> range, const Notes& notes) = 0;
    virtual void field(Key key, Duration& value, Range<Duration> range, const Notes& notes) = 0;
    virtual void field(Key key, Bytes& value, Range<Bytes> range, const Notes& notes) = 0;

    // Declares a key for which no value means the same as leaving it out. `notes.unset` says what applies
    // then. A boolean has no `range`.
    template <typename T, typename... Bounds>
    void optional_field(Key key, std::optional<T>& value, Notes notes, Bounds... range) {
        T current = value.value_or(T{});
        bool given = value.has_value();
        notes.given = &given;
        field(key, current, range..., notes);
        // Printers share the settings with other threads, so they must not write.
        if (given && value != current) value = current;
    }

    // Declares a table whose keys the user chooses. `entries` is only printed; a rule reads the table.
    virtual void map(Key key, const Entries& entries, MapKind kind, const Notes& notes) = 0;

    // Returns the file's string for a key that is declared later, so that an earlier key's default can depend
    // on it. Returns nothing if the file has no such string, or if the visitor reads no file.
    virtual std::optional<std::string> peek(Key /*key*/) { return std::nullopt; }

    // Declares a key that takes one of the words in `choices`.
    template <typename T, typename E, std::size_t N>
    void field(Key key, T& value, const Choice<E> (&choices)[N], const Notes& notes) {
        std::vector<std::string> words;
        std::size_t current = 0;
        for (const Choice<E>& choice : choices) {
            if (choice.value == value) current = words.size();
            words.emplace_back(choice.word);
        }
        if (const auto chosen = on_choice(key, words, current, notes)) value = choices[*chosen].value;
    }

    // Declares a string that `grammar` parses. The member is a T or an optional T, and T needs a to_string().
    template <typename Member, typename T>
    void field(Key key, Member& value, Grammar<T> grammar, const Notes& notes) {
        const auto parse = [&](std::string_view text) -> Result<void> {
            Result<T> parsed = grammar(text);
            if (!parsed) return parsed.error();
            value = std::move(*parsed);
            return {};
        };
        on_text(key, print(value), parse, notes);
    }

    // Declares an array of strings, each parsed by `grammar`. `count` bounds the array's length. A valid
    // array replaces the default.
    template <typename T>
    void list(Key key, std::vector<T>& values, Grammar<T> grammar, Range<std::size_t> count,
              const Notes& notes) {
        std::vector<std::string> current;
        for (const T& value : values)
            current.push_back(print(value));

        std::vector<T> read;
        const auto append = [&](std::string_view text) -> Result<void> {
            Result<T> parsed = grammar(text);
            if (!parsed) return parsed.error();
            read.push_back(std::move(*parsed));
            return {};
        };

        // Without a default, the valid elements of an invalid array are kept, so that rules still check them.
        const bool complete = on_list(key, current, append, count, notes);
        if (complete || (values.empty() && !read.empty())) values = std::move(read);
    }

    // Declares a table that has no struct of its own. The function `keys` declares its keys, which are stored
    // in members of `owner`.
    template <typename T>
    void group(Key key, T& owner, void (*keys)(FieldVisitor&, T&), const Notes& notes) {
        const auto visit = [&](FieldVisitor& inner, auto) { keys(inner, owner); };
        on_tables(key, {.shape = Tables::Shape::kFixed, .size = 1, .visit = visit, .add = visit}, notes);
    }

    // Declares the table [key]. `value` keeps its defaults if the table is missing from the file.
    template <typename T>
    void table(Key key, T& value, const Notes& notes) {
        const auto visit = [&](FieldVisitor& inner, auto) { describe(inner, value); };
        on_tables(key, {.shape = Tables::Shape::kFixed, .size = 1, .visit = visit, .add = visit}, notes);
    }

    // Declares the table [key]. `value` stays empty if the table is missing from the file. `context` is
    // passed on to the table's describe().
    template <typename T, typename... Context>
    void optional_table(Key key, std::optional<T>& value, const Notes& notes, const Context&... context) {
        const auto visit = [&](FieldVisitor& inner, std::size_t) { describe(inner, *value, context...); };
        const auto add = [&](FieldVisitor& inner, Key) { describe(inner, value.emplace(), context...); };
        on_tables(key,
                  {.shape = Tables::Shape::kOptional, .size = value ? 1u : 0u, .visit = visit, .add = add},
                  notes);
    }

    // Declares the array of tables [[key]]. `count` bounds the array's length.
    template <typename T>
    void tables(Key key, std::vector<T>& values, Range<std::size_t> count, const Notes& notes) {
        const auto visit = [&](FieldVisitor& inner, std::size_t index) { describe(inner, values[index]); };
        const auto add = [&](FieldVisitor& inner, Key) { describe(inner, values.emplace_back()); };
        on_tables(key, {Tables::Shape::kArray, values.size(), visit, add, count}, notes);
    }

    // Declares up to `max` tables of the form [key.NAME]. NAME is stored in T::name. For
    // `unnamed`, see Tables::unnamed.
    template <typename T>
    void named_tables(Key key, std::vector<T>& values, std::size_t max, std::string_view unnamed,
                      const Notes& notes) {
        const auto visit = [&](FieldVisitor& inner, std::size_t index) { describe(inner, values[index]); };
        const auto add = [&](FieldVisitor& inner, std::string_view name) {
            values.emplace_back().name = name;
            describe(inner, values.back());
        };
        Tables all{.shape = Tables::Shape::kNamed,
                   .size = values.size(),
                   .visit = visit,
                   .add = add,
                   .count = {0, max},
                   .unnamed = unnamed};
        for (const T& value : values)
            all.names.push_back(value.name);
        on_tables(key, all, notes);
    }

  protected:
    // Visits a key whose value is words[current]. Returns the index of a new value, or nothing to leave the
    // member unchanged.
    virtual std::optional<std::size_t> on_choice(Key key, const std::vector<std::string>& words,
                                                 std::size_t current, const Notes& notes) = 0;

    // Visits a string. The visitor may call `parse` to change the member.
    virtual void on_text(Key key, const std::string& current, Parse parse, const Notes& notes) = 0;

    // Visits a list. The visitor may call `append` for each element of a new list, and returns true if that
    // list is complete and valid.
    virtual bool on_list(Key key, const std::vector<std::string>& current, Parse append,
                         Range<std::size_t> count, const Notes& notes) = 0;

    // Visits a key that holds one or several tables.
    virtual void on_tables(Key key, const Tables& all, const Notes& notes) = 0;

    Secrets secrets() const { return secrets_; }

  private:
    static std::string print(const std::string& value) { return value; }
    std::string print(const RedisUrl& value) const { return to_string(value, secrets_); }
    std::string print(const PostgresUrl& value) const { return to_string(value, secrets_); }
    template <typename T>
    std::string print(const std::optional<T>& value) const {
        return value ? print(*value) : std::string();
    }
    template <typename T>
    std::string print(const T& value) const {
        return to_string(value);
    }

    Secrets secrets_;
};

}  // namespace outrider::config
