// Generates the settings tables of the configuration reference from the declarations in config/settings/.
#pragma once

#include <algorithm>
#include <map>
#include <string>
#include <string_view>
#include <utility>

#include "base/bytes.h"
#include "config/settings/settings.h"
#include "config/text/field_printer.h"

namespace outrider::config {

class ReferenceWriter final : public FieldPrinter {
  public:
    ReferenceWriter(std::map<std::string, std::string>& out, std::string path)
        : out_(out), path_(std::move(path)) {}

  private:
    // A longer description is hard to read in a table, so only its start stays there.
    static constexpr std::size_t kLongCellWords = 50;
    static constexpr std::size_t kSummaryWordsMin = 8;

    static std::size_t word_count(std::string_view text) {
        return static_cast<std::size_t>(std::ranges::count(text, ' ')) + 1;
    }

    // Returns the offset after the first sentences that say enough. "Only for `redis`." alone does not.
    static std::size_t end_of_summary(std::string_view text) {
        for (std::size_t at = text.find(". "); at != std::string_view::npos; at = text.find(". ", at + 1)) {
            if (word_count(text.substr(0, at)) >= kSummaryWordsMin) return at + 1;
        }
        return text.size();
    }

    static std::string range_of(const PrintedField& value, const Notes& notes) {
        const std::string values(notes.values);
        if (value.type == PrintedField::Type::kList) {
            return (notes.or_boolean != nullptr ? "`true`, `false`, or a list of " : "a list of ") +
                   (value.min == "0" ? "up" : value.min) + " to " + value.max + " " + values;
        }
        if (!values.empty()) return values;
        if (value.type == PrintedField::Type::kBoolean) return "`true`, `false`";
        if (!value.words.empty()) return "`" + joined(value.words, "`, `") + "`";
        return value.min.empty() ? "a string" : value.min + " to " + value.max;
    }

    void add_row(Key key, std::string preset, const std::string& range, const Notes& notes) {
        if (path_.empty()) return;  // sections have their own headings
        if (!notes.unset.empty()) preset = notes.unset;
        // This prefix is for /config, which prints the text in a comment: "# timeout is unset: 5m".
        constexpr std::string_view kUnset = "unset: ";
        if (preset.starts_with(kUnset)) preset.erase(0, kUnset.size());
        if (!notes.required.empty()) preset = "required";
        std::string& text = out_[path_];
        if (text.empty()) text = "| Setting | Default | Values | Description |\n| --- | --- | --- | --- |\n";
        std::string anchor = path_ + "." + std::string(key);
        std::ranges::replace(anchor, '.', '-');
        const std::string name = "`" + std::string(key) + "`";

        std::string summary(notes.doc);
        if (notes.restart) summary += " Changing it requires a restart.";
        if (word_count(summary) >= kLongCellWords) {
            const std::size_t end = end_of_summary(summary);
            details_ +=
                "\n<a id=\"" + anchor + "-details\"></a>**" + name + ":**" + summary.substr(end) + "\n";
            summary = summary.substr(0, end) + " [More below](#" + anchor + "-details).";
        }
        text += "| <a id=\"" + anchor + "\"></a>[" + name + "](#" + anchor + ") | " + preset + " | " + range +
                " | " + summary + " |\n";
    }

    void on_value(Key key, const PrintedField& value, const Notes& notes) override {
        add_row(key, "`" + value.literal + "`", range_of(value, notes), notes);
    }

    void on_tables(Key key, const Tables& all, const Notes& notes) override {
        const std::string counted = std::to_string(all.count.min) + " to " + std::to_string(all.count.max);
        const std::string single = notes.off != nullptr ? "a table, or `false`" : "a table";
        add_row(key, all.shape == Tables::Shape::kFixed ? "`{}`" : "none",
                all.shape == Tables::Shape::kArray ? "a list of " + counted + " tables" : single, notes);
        const std::string path = (path_.empty() ? "" : path_ + ".") + std::string(key);
        ReferenceWriter inner(out_, path);
        all.add(inner, "");
        out_[path] += inner.details_;
        if (notes.restart)
            out_[path] +=
                "\nChanging most of these settings [requires a "
                "restart](../restarts.md#reloading-the-configuration).\n";
    }

    std::map<std::string, std::string>& out_;
    std::string path_;
    std::string details_;  // goes below the table
};

// Returns the Markdown table of settings for each TOML table, by dotted path ("route.retry").
inline std::map<std::string, std::string> reference_tables() {
    std::map<std::string, std::string> tables;
    ReferenceWriter writer(tables, "");
    Settings settings;
    describe(writer, settings);
    return tables;
}

}  // namespace outrider::config
