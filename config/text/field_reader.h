// The visitor (fields.h) that fills a struct of settings from a TOML table. It reports wrong types, values
// out of range and unrecognized keys through the table's TableReader.
//
// Afterwards the TableReader knows which keys were invalid, and holds the readers of its sub-tables. The
// rules in config/rules/ then run on that tree of readers.
#pragma once

#include "config/text/fields.h"
#include "config/text/reader.h"

namespace outrider::config {

class FieldReader final : public FieldVisitor {
  public:
    // `reader` must outlive this object. The caller calls reader.finish() after the last key is read;
    // FieldReader does so only for sub-tables.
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

    // Adds one table to `all`, fills the table from `inner`, and stores `inner` as a child of reader_.
    void read_table(Key key, const Tables& all, TableReader inner, std::string_view name = {});

    // Reads each table of the form [key.NAME].
    void read_named(Key key, const Tables& all);

    TableReader& reader_;
};

}  // namespace outrider::config
