// Represents a TOML file as a plain tree with positions. The readers use this tree, so only one file includes
// the TOML library and pays for compiling it.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "config/text/diagnostics.h"

namespace outrider::config {

struct Member;

struct Value {
    enum class Kind : std::uint8_t { kString, kInteger, kNumber, kBoolean, kTime, kArray, kTable };
    Kind kind = Kind::kTable;
    Position at;  // for [table], the bracket
    std::string string;
    std::int64_t integer = 0;
    double number = 0;
    bool boolean = false;
    std::vector<Value> elements;  // kArray
    std::vector<Member> members;  // kTable, in file order
};

struct Member {
    std::string key;
    Position at;
    Value value;
};

// Returns null if the table has no such key.
const Value* member_named(const Value& table, std::string_view key);

// Returns "a string", "an integer", ..., for sentences like "expected a string, found an integer".
std::string_view kind_name(Value::Kind kind);

// Parses TOML 1.0. The first syntax error is reported to `diagnostics` and yields an empty table. Keys of
// more than 16 dotted parts and values nested deeper than 32 are errors, which bounds recursion on hostile
// input. More than kTablePartsMax table headers and dots in keys are an error too, because the library's
// search is quadratic.
inline constexpr std::size_t kTablePartsMax = 100'000;
Value parse_document(std::string_view text, Diagnostics& diagnostics);

// Returns the offset after the string literal whose opening quote is text[at]. For an unclosed literal,
// returns the offset at which TOML stops reading it.
std::size_t end_of_string(std::string_view text, std::size_t at);

}  // namespace outrider::config
