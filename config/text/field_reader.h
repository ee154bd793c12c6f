// Reads the keys that describe() declares from a TOML table, and reports wrong types, ranges and unknown
// keys.
//
// The TableReader afterwards knows which keys were invalid and holds the readers of its sub-tables. The rules
// across keys (config/rules/) run on that tree. The caller calls finish() on the outermost table.
#pragma once

#include "config/text/fields.h"
#include "config/text/reader.h"

namespace outrider::config {

class FieldReader final : public FieldVisitor {
  public:
    explicit FieldReader(TableReader& reader) : reader_(reader) {}

    using FieldVisitor::field;
    void field(Key key, bool& value, const Notes& notes) override;
    void field(Key key, int& value, Range<int> range, const Notes& notes) override;
    void field(Key key, std::uint32_t& value, Range<std::uint32_t> range, const Notes& notes) override;
    void field(Key key, double& value, Range<double> range, const Notes& notes) override;
    void field(Key key, Duration& value, Range<Duration> range, const Notes& notes) override;
    void field(Key key, Bytes& value, Range<Bytes> range, const Notes& notes) override;
    void map(Key key, const Entries& entries, MapKind kind, const Notes& notes) override;
    std::optional<std::string> peek(Key key) override { return reader_.peek(key); }

  private:
    std::optional<std::size_t> on_choice(Key key, const std::vector<std::string>& words, std::size_t current,
                                         const Notes& notes) override;
    void on_text(Key key, const std::string& current, Parse parse, const Notes& notes) override;
    bool on_list(Key key, const std::vector<std::string>& current, Parse append, Range<std::size_t> count,
                 const Notes& notes) override;
    void on_tables(Key key, const Tables& all, const Notes& notes) override;

    // Calls `read_value` if the table has the key, and records the outcome. Returns true for a valid value.
    bool read(Key key, const Notes& notes, FunctionRef<bool()> read_value);
    void read_table(Key key, const Tables& all, TableReader inner, std::string_view name = {});
    void read_named(Key key, const Tables& all);

    TableReader& reader_;
};

}  // namespace outrider::config
