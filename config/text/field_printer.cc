#include "config/text/field_printer.h"

#include "base/bytes.h"
#include "base/hex.h"
#include "config/text/credentials.h"
#include "config/text/environment.h"
#include "config/text/syntax.h"

namespace outrider::config {

namespace {
// Turns "/health?token=a&full=1" into "/health?token=***&full=1".
std::string without_query_credentials(std::string_view target) {
    std::string out(target.substr(0, target.find('?')));
    // Each parameter begins with its separator.
    for (std::string_view rest = target.substr(out.size()); !rest.empty();) {
        const std::string_view parameter = rest.substr(0, rest.find('&', 1));
        rest.remove_prefix(parameter.size());
        const std::string_view name = parameter.substr(0, parameter.find('='));
        const bool secret = name.size() != parameter.size() && carries_credentials(name.substr(1));
        out.append(name).append(secret ? std::string_view("=***") : parameter.substr(name.size()));
    }
    return out;
}
}  // namespace

std::string toml_string(std::string_view text) {
    std::string out = "\"";
    for (const char c : text) {
        const auto byte = static_cast<unsigned char>(c);
        if (c == '"' || c == '\\') {
            out += {'\\', c};
        } else if (c == '\n') {
            out += "\\n";
        } else if (byte < 0x20 || byte == 0x7f) {
            out += "\\u00";
            out += {kHexUpper[byte >> 4], kHexUpper[byte & 15]};
        } else {
            out += c;
        }
    }
    return out + "\"";
}

std::string string_literal(std::string_view text) {
    return toml_string(escape_environment(text));
}

std::string inline_table(const std::vector<std::string>& assignments) {
    return assignments.empty() ? "{}" : "{ " + joined(assignments, ", ") + " }";
}

std::string FieldPrinter::literal(std::string_view text, bool secret) const {
    return secret && secrets() == Secrets::kHide ? "\"***\"" : string_literal(text);
}

void FieldPrinter::field(Key key, bool& value, const Notes& notes) {
    on_value(key, {PrintedField::Type::kBoolean, value ? "true" : "false"}, notes);
}

void FieldPrinter::field(Key key, int& value, Range<int> range, const Notes& notes) {
    on_value(key,
             {.type = PrintedField::Type::kInteger,
              .literal = std::to_string(value),
              .empty = value == 0,
              .min = std::to_string(range.min),
              .max = std::to_string(range.max)},
             notes);
}

void FieldPrinter::field(Key key, std::uint32_t& value, Range<std::uint32_t> range, const Notes& notes) {
    on_value(key,
             {.type = PrintedField::Type::kInteger,
              .literal = std::to_string(value),
              .empty = value == 0,
              .min = std::to_string(range.min),
              .max = std::to_string(range.max)},
             notes);
}

void FieldPrinter::field(Key key, double& value, Range<double> range, const Notes& notes) {
    on_value(key,
             {.type = PrintedField::Type::kNumber,
              .literal = number_text(value),
              .empty = value == 0,
              .min = number_text(range.min),
              .max = number_text(range.max)},
             notes);
}

void FieldPrinter::field(Key key, Duration& value, Range<Duration> range, const Notes& notes) {
    on_value(key,
             {.type = PrintedField::Type::kString,
              .literal = literal(outrider::to_string(value)),
              .empty = value == 0s,
              .min = outrider::to_string(range.min),
              .max = outrider::to_string(range.max)},
             notes);
}

void FieldPrinter::field(Key key, Bytes& value, Range<Bytes> range, const Notes& notes) {
    on_value(key,
             {.type = PrintedField::Type::kString,
              .literal = literal(outrider::to_string(value)),
              .empty = value == Bytes{0},
              .min = outrider::to_string(range.min),
              .max = outrider::to_string(range.max)},
             notes);
}

void FieldPrinter::map(Key key, const Entries& entries, MapKind kind, const Notes& notes) {
    const bool lists = kind == MapKind::kHeaderLists;
    PrintedField out{.type = lists ? PrintedField::Type::kMapOfLists : PrintedField::Type::kMap,
                     .literal = "",
                     .empty = entries.empty()};

    // Adjacent entries with the same name are the elements of one list.
    std::vector<std::string> assignments;
    for (std::size_t i = 0; i < entries.size();) {
        const std::string& name = entries[i].first;
        const bool secret = kind != MapKind::kStrings && carries_credentials(name);
        std::vector<std::string> values;
        for (; i < entries.size() && entries[i].first == name; ++i)
            values.push_back(literal(entries[i].second, secret));
        out.entries.emplace_back(name, lists ? "[" + joined(values, ", ") + "]" : values.front());
        assignments.push_back(toml_string(name) + " = " + out.entries.back().second);
    }

    out.literal = inline_table(assignments);
    on_value(key, out, notes);
}

std::optional<std::size_t> FieldPrinter::on_choice(Key key, const std::vector<std::string>& words,
                                                   std::size_t current, const Notes& notes) {
    on_value(key, {.type = PrintedField::Type::kString, .literal = literal(words[current]), .words = words},
             notes);
    return std::nullopt;
}

void FieldPrinter::on_text(Key key, const std::string& current, Parse, const Notes& notes) {
    // A path may have a query with a token in it.
    const bool hide = secrets() == Secrets::kHide && current.starts_with('/');
    const std::string shown = hide ? without_query_credentials(current) : current;
    on_value(key,
             {.type = PrintedField::Type::kString,
              .literal = literal(shown, notes.secret),
              .empty = current.empty()},
             notes);
}

bool FieldPrinter::on_list(Key key, const std::vector<std::string>& current, Parse, Range<std::size_t> count,
                           const Notes& notes) {
    std::vector<std::string> elements;
    for (const std::string& text : current)
        elements.push_back(notes.numbers && parse_decimal(text) ? text : literal(text, notes.secret));

    std::string whole = "[" + joined(elements, ", ") + "]";
    if (notes.or_string && elements.size() == 1) whole = elements.front();
    if (notes.or_boolean != nullptr && current.empty()) whole = *notes.or_boolean ? "true" : "false";

    on_value(key,
             {.type = PrintedField::Type::kList,
              .literal = whole,
              .empty = current.empty(),
              .min = std::to_string(count.min),
              .max = std::to_string(count.max)},
             notes);
    return false;
}

}  // namespace outrider::config
