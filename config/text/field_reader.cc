#include "config/text/field_reader.h"

#include "config/text/environment.h"
#include "config/text/syntax.h"

namespace outrider::config {
namespace {

// A route refers to its store, cluster and listener by name. Returns advice if the user wrote an address or a
// path instead of a name, and otherwise "".
std::string reference_hint(std::string_view key, std::string_view text) {
    if (text.find_first_of(":/") == std::string_view::npos) return "";
    if (key == "store") return "; put the URL or path in a [store.NAME] table, and write that NAME here";
    if (key != "cluster" && key != "listener") return "";
    return "; put the address in a [[" + std::string(key) + "]], and write its name here";
}

}  // namespace

bool FieldReader::read(Key key, const Notes& notes, FunctionRef<bool()> read_value) {
    if (!notes.known) return false;
    const bool present = notes.required.empty() ? reader_.has(key) : reader_.require_key(key, notes.required);
    if (!present || notes.read_by_rule) return false;

    const bool valid = read_value();
    if (!valid) reader_.mark_invalid(key);
    if (notes.given != nullptr) *notes.given = valid;
    return valid;
}

void FieldReader::field(Key key, bool& value, const Notes& notes) {
    read(key, notes, [&] { return reader_.boolean(key, value); });
}

void FieldReader::field(Key key, int& value, Range<int> range, const Notes& notes) {
    read(key, notes, [&] { return reader_.integer(key, value, range); });
}

void FieldReader::field(Key key, std::uint32_t& value, Range<std::uint32_t> range, const Notes& notes) {
    read(key, notes, [&] { return reader_.integer(key, value, range); });
}

void FieldReader::field(Key key, double& value, Range<double> range, const Notes& notes) {
    read(key, notes, [&] { return reader_.number(key, value, range); });
}

void FieldReader::field(Key key, Duration& value, Range<Duration> range, const Notes& notes) {
    read(key, notes, [&] { return reader_.duration(key, value, range); });
}

void FieldReader::field(Key key, Bytes& value, Range<Bytes> range, const Notes& notes) {
    read(key, notes, [&] { return reader_.size(key, value, range); });
}

// Checks only that the key is present. The code in config/rules/ reads the map's entries.
void FieldReader::map(Key key, const Entries&, MapKind, const Notes& notes) {
    read(key, notes, [] { return true; });
}

std::optional<std::size_t> FieldReader::on_choice(Key key, const std::vector<std::string>& words, std::size_t,
                                                  const Notes& notes) {
    std::optional<std::size_t> index;
    read(key, notes, [&] {
        // If the value is not a string, the error lists the allowed values. Prefer `notes.values` for that
        // list, because `words` may include a word that a later rule rejects. For example, `words` for a
        // cluster's `tls` includes "optional", which only a listener accepts.
        if (!notes.values.empty() && !reader_.holds(key, Value::Kind::kString)) {
            std::string ignored;
            return reader_.text(key, ignored, notes.values);
        }
        index = reader_.word_index(key, words);
        return index.has_value();
    });
    return index;
}

void FieldReader::on_text(Key key, const std::string&, Parse parse, const Notes& notes) {
    read(key, notes, [&] {
        std::string text;
        // Do not show `notes.values` in an error message if it contains a Markdown link. Such a text is meant
        // only for the docs.
        const bool has_link = notes.values.find("](") != std::string_view::npos;
        if (!reader_.text(key, text, has_link ? "" : notes.values)) return false;
        const Result<void> parsed = parse(text);
        if (!parsed) {
            reader_.error(key, parsed.error().message + std::string(missing_braces_hint(text)) +
                                   reference_hint(key, text));
        }
        return static_cast<bool>(parsed);
    });
}

bool FieldReader::on_list(Key key, const std::vector<std::string>&, Parse append, Range<std::size_t> count,
                          const Notes& notes) {
    if (notes.or_boolean != nullptr && !reader_.holds(key, Value::Kind::kArray)) {
        return read(key, notes, [&] {
            if (reader_.holds(key, Value::Kind::kBoolean)) return reader_.boolean(key, *notes.or_boolean);
            reader_.error(key, "expected true, false or an array of strings");
            return false;
        });
    }

    if (notes.or_string && !reader_.holds(key, Value::Kind::kArray)) {
        on_text(key, {}, append, notes);
        return false;
    }

    const auto integers = notes.numbers ? TableReader::Integers::kAsText : TableReader::Integers::kRefused;
    return read(key, notes, [&] { return reader_.for_each_text(key, count, integers, append); });
}

void FieldReader::on_tables(Key key, const Tables& all, const Notes& notes) {
    if (notes.off != nullptr && reader_.holds(key, Value::Kind::kBoolean)) {
        bool on = true;
        reader_.boolean(key, on);
        *notes.off = !on;
        if (*notes.off) return;
    }

    if (all.shape == Tables::Shape::kNamed) {
        read_named(key, all);
    } else if (all.shape == Tables::Shape::kArray) {
        for (TableReader& inner : reader_.tables(key, all.count))
            read_table(key, all, std::move(inner));
    } else if (auto inner = reader_.table(key)) {
        read_table(key, all, std::move(*inner));
    }
}

void FieldReader::read_table(Key key, const Tables& all, TableReader inner, std::string_view name) {
    FieldReader fields(inner);
    all.add(fields, name);
    inner.finish();
    reader_.adopt(key, std::move(inner));
}

void FieldReader::read_named(Key key, const Tables& all) {
    const bool has_custom_error = !all.unnamed.empty();
    if (has_custom_error && reader_.has(key) && !reader_.holds(key, Value::Kind::kTable)) {
        reader_.error(key, all.unnamed);
        return;
    }

    reader_.for_each_key(key, all.count.max, [&](TableReader& outer, const std::string& name) {
        if (has_custom_error && !outer.holds(name, Value::Kind::kTable) &&
            !outer.holds(name, Value::Kind::kArray)) {
            outer.error(name, all.unnamed);
            return;
        }
        if (const Result<std::string> valid = parse_name(name); !valid)
            outer.error(name, valid.error().message);
        if (auto inner = outer.table(name)) read_table(key, all, std::move(*inner), name);
    });
}

}  // namespace outrider::config
