#include "cli/inject/yaml_writer.h"

#include <algorithm>
#include <cctype>

#include "base/contains.h"
#include "cli/inject/yaml_reader.h"

namespace outrider::cli {
namespace {

constexpr std::size_t kFlowColumnsMax = 80;
// In UTF-8, a byte from this value on begins a character above U+FFFF.
constexpr unsigned char kFourByteLead = 0xF0;

// `marks` lists the punctuation that needs no quotes in the context where the text will be written.
bool needs_no_quotes(const std::string& text, std::string_view marks = "/.-_") {
    const auto is_safe = [marks](char c) {
        return std::isalnum(static_cast<unsigned char>(c)) != 0 || contains(marks, c);
    };
    return !text.empty() && (std::isalpha(static_cast<unsigned char>(text[0])) != 0 || text[0] == '/') &&
           std::all_of(text.begin(), text.end(), is_safe) && plain_scalar(text).is_string();
}

// Writes a scalar. A string that needs quotes is quoted as in JSON, normally with all non-ASCII characters
// escaped. YAML forbids some unescaped non-ASCII characters, and treats others as line breaks.
std::string scalar_yaml(const Json& value) {
    if (value.is_string() && needs_no_quotes(text_of(value))) return text_of(value);
    const std::string text = text_of(value);
    const bool beyond_16_bits =
        std::any_of(text.begin(), text.end(), [](unsigned char c) { return c >= kFourByteLead; });
    // Do not escape a string that has characters above U+FFFF. JSON would write them as surrogate pairs,
    // which YAML does not support.
    return value.dump(-1, ' ', /*ensure_ascii=*/!beyond_16_bits, Json::error_handler_t::replace);
}

// Returns whether the text can be written as a literal block (`|`, without further indicators) and read back
// unchanged.
bool fits_literal_style(const std::string& text) {
    const auto is_safe = [](char c) { return c == '\n' || (c >= ' ' && c <= '~'); };
    return text.ends_with('\n') && !text.ends_with("\n\n") && text[0] != ' ' && text[0] != '\n' &&
           std::all_of(text.begin(), text.end(), is_safe);
}

// Lists of maps read better with one item on each line.
bool has_list_of_maps(const Json& value) {
    return value.is_structured() && std::any_of(value.begin(), value.end(), [&](const Json& item) {
               return (value.is_array() && item.is_object()) || has_list_of_maps(item);
           });
}

bool stays_on_line(const Json& value) {
    return !value.is_structured() || (!has_list_of_maps(value) && flow_yaml(value).size() <= kFlowColumnsMax);
}

}  // namespace

std::string indented(const std::string& text, const std::string& line_start) {
    const std::string line_end = line_start.substr(0, line_start.find('\n') + 1);
    std::string out;
    for (std::size_t i = 0; i < text.size(); ++i) {
        if (text[i] == '\n') {
            out += text[i + 1] == '\n' ? line_end : line_start;
        } else {
            out += text[i];
        }
    }
    return out;
}

std::string flow_yaml(const Json& value) {
    if (!value.is_structured() || value.empty()) return scalar_yaml(value);
    std::string items;
    for (auto item = value.begin(); item != value.end(); ++item) {
        if (!items.empty()) items += ", ";
        items += (value.is_object() ? scalar_yaml(item.key()) + ": " : "") + flow_yaml(*item);
    }
    return value.is_object() ? "{ " + items + " }" : "[" + items + "]";
}

std::string block_scalar(const Json& value) {
    // ':' and '@' are left unquoted only in block style, because older parsers reject them in flow style.
    const std::string text = text_of(value);
    return needs_no_quotes(text, "/.-_:@") && !text.ends_with(':') ? text : flow_yaml(value);
}

std::string block_entry(const std::string& key, const Json& value) {
    const std::string head = scalar_yaml(key) + ":";
    if (const std::string text = text_of(value); fits_literal_style(text))
        return indented(head + " |\n" + text.substr(0, text.size() - 1), "\n  ");
    if (stays_on_line(value)) return head + " " + block_scalar(value);
    return indented(head + "\n" + block_yaml(value), "\n  ");
}

std::string block_item(const Json& value) {
    return "- " + (stays_on_line(value) ? flow_yaml(value) : indented(block_yaml(value), "\n  "));
}

std::string block_yaml(const Json& value) {
    if (!value.is_structured() || value.empty()) return scalar_yaml(value);
    std::string lines;
    for (auto item = value.begin(); item != value.end(); ++item) {
        if (!lines.empty()) lines += "\n";
        lines += value.is_object() ? block_entry(item.key(), *item) : block_item(*item);
    }
    return lines;
}

}  // namespace outrider::cli
