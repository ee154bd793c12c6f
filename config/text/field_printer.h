// The base of the visitors (fields.h) that print settings: as TOML, as a JSON Schema, or as documentation.
// FieldPrinter turns each value into text, so a derived class implements only on_value() and on_tables().
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "config/text/fields.h"

namespace outrider::config {

// The value of one key, and the limits of that value, as text.
struct PrintedField {
    enum class Type : std::uint8_t { kBoolean, kInteger, kNumber, kString, kList, kMap, kMapOfLists };
    Type type;

    // Holds the value as TOML that parses to the same value. Except for a map, the text is also valid JSON.
    std::string literal;

    bool empty = false;  // "", 0, [] or {}

    // These hold the range as a user writes it, or the bounds of a list's length. Both are empty for a type
    // without a range.
    std::string min{};
    std::string max{};

    // Lists the allowed words, if the key takes one word of a closed set.
    std::vector<std::string> words{};

    // Lists the entries of a map. Each value is a TOML literal.
    Entries entries{};
};

// Returns `text` as a quoted TOML string. A "${" is not escaped, so this suits keys, and values whose
// variables are to be expanded later.
std::string toml_string(std::string_view text);

// Returns a TOML string that reads back as `text`, even if that contains "${".
std::string string_literal(std::string_view text);

// Returns "{ a, b }" for the assignments a and b.
std::string inline_table(const std::vector<std::string>& assignments);

class FieldPrinter : public FieldVisitor {
  public:
    using FieldVisitor::field;
    using FieldVisitor::FieldVisitor;
    void field(Key key, bool& value, const Notes& notes) final;
    void field(Key key, int& value, Range<int> range, const Notes& notes) final;
    void field(Key key, std::uint32_t& value, Range<std::uint32_t> range, const Notes& notes) final;
    void field(Key key, double& value, Range<double> range, const Notes& notes) final;
    void field(Key key, Duration& value, Range<Duration> range, const Notes& notes) final;
    void field(Key key, Bytes& value, Range<Bytes> range, const Notes& notes) final;
    void map(Key key, const Entries& entries, MapKind kind, const Notes& notes) final;

  protected:
    // Receives each key that is not a table of declared keys. The arguments are valid only during the call.
    virtual void on_value(Key key, const PrintedField& value, const Notes& notes) = 0;

  private:
    std::optional<std::size_t> on_choice(Key key, const std::vector<std::string>& words, std::size_t current,
                                         const Notes& notes) final;
    void on_text(Key key, const std::string& current, Parse parse, const Notes& notes) final;
    bool on_list(Key key, const std::vector<std::string>& current, Parse append, Range<std::size_t> count,
                 const Notes& notes) final;

    // Returns string_literal(text), or "***" for a secret if this printer hides secrets.
    std::string literal(std::string_view text, bool secret = false) const;
};

}  // namespace outrider::config
