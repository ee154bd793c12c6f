// Represents a TOML file as a plain tree with positions. The readers use this tree instead of the TOML
// library's types, because the library is slow to compile and should be included by only one source file.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "config/text/diagnostics.h"

namespace outrider::config {

struct Member;

// A node of the tree. `kind` says which member holds the value; the others stay empty. No setting takes a
// date or time, so a kTime holds no value.
struct Value {
    enum class Kind : std::uint8_t { kString, kInteger, kNumber, kBoolean, kTime, kArray, kTable };
    Kind kind = Kind::kTable;

    // The position of the value's first character, or of the opening bracket of a table's header.
    Position at;

    std::string string;
    std::int64_t integer = 0;
    double number = 0;
    bool boolean = false;
    std::vector<Value> elements;  // kArray
    std::vector<Member> members;  // kTable, in file order
};

// One key of a table, with the key's position and its value.
struct Member {
    std::string key;
    Position at;
    Value value;
};

// Returns the value of `key`, which points into `table`, or null if the table has no such key.
const Value* member_named(const Value& table, std::string_view key);

// Returns "a string", "an integer", ..., for sentences like "expected a string, found an integer".
std::string_view kind_name(Value::Kind kind);

// Limits the table headers and the dots in keys of one file, because the library needs quadratic
// time for them.
inline constexpr std::size_t kTablePartsMax = 100'000;

// Limits the settings and array elements of one file, because each takes up to 500 bytes of memory.
inline constexpr std::size_t kFileValuesMax = 400'000;

// Parses TOML 1.0 and returns the root table. After the first error, it reports to `diagnostics` and returns
// an empty table. A key of more than 16 dotted parts and a value nested deeper than 32 are errors, which
// bounds the recursion on hostile input.
Value parse_document(std::string_view text, Diagnostics& diagnostics);

// Returns the offset after the string literal whose opening quote is text[at]. For an unclosed literal,
// returns the offset at which TOML stops reading it.
std::size_t end_of_string(std::string_view text, std::size_t at);

}  // namespace outrider::config
