// The base of all visitors that only look at settings. It turns each value into text, so that a derived class
// handles just two cases: a value, and the tables under a key.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "config/text/fields.h"

namespace outrider::config {

struct PrintedField {
    enum class Type : std::uint8_t { kBoolean, kInteger, kNumber, kString, kList, kMap, kMapOfLists };
    Type type;
    // The value as TOML that reads back equal. Except for a map, this is also valid JSON.
    std::string literal;
    bool empty = false;  // "", 0, [] or {}
    // The range as a user writes it, or the bounds of a list's length. Both are empty without a range.
    std::string min{};
    std::string max{};
    std::vector<std::string> words{};  // of a closed set
    Entries entries{};                 // of a map; values are literals
};

// Returns a TOML basic string, without protection against environment substitution. Keys are written this
// way.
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
    virtual void on_value(Key key, const PrintedField& value, const Notes& notes) = 0;

  private:
    std::optional<std::size_t> on_choice(Key key, const std::vector<std::string>& words, std::size_t current,
                                         const Notes& notes) final;
    void on_text(Key key, const std::string& current, Parse parse, const Notes& notes) final;
    bool on_list(Key key, const std::vector<std::string>& current, Parse append, Range<std::size_t> count,
                 const Notes& notes) final;

    std::string literal(std::string_view text, bool secret = false) const;
};

}  // namespace outrider::config
