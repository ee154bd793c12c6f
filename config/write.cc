// Writes settings as TOML, and compares the settings that a reload cannot apply.
#include <map>
#include <sstream>
#include <string>
#include <vector>

#include "base/bytes.h"
#include "config/load.h"
#include "config/text/diagnostics.h"
#include "config/text/field_printer.h"

namespace outrider::config {
namespace {

// describe() takes mutable settings, because FieldReader fills them. A printer changes nothing, so the cast
// is safe.
void print_settings(FieldPrinter& printer, const Settings& settings) {
    describe(printer, const_cast<Settings&>(settings));  // NOLINT: see above
}

// Writes one table, with the tables below it. An inlined table is written as { key = value }.
class TomlWriter final : public FieldPrinter {
  public:
    TomlWriter(Secrets mode, std::string path, bool inlined)
        : FieldPrinter(mode), path_(std::move(path)), inlined_(inlined) {}

    // The plain keys come first, because TOML gives a key after a sub-table's header to that sub-table.
    std::string text() const {
        if (inlined_) return inline_table(lines_);
        return joined(lines_, "\n") + (lines_.empty() ? "" : "\n") + sections_;
    }

  private:
    std::string path_of(Key key) const { return (path_.empty() ? "" : path_ + ".") + std::string(key); }

    void on_value(Key key, const PrintedField& value, const Notes& notes) override {
        if (!notes.shown || (value.empty && !notes.unset.empty())) return;
        if (value.type == PrintedField::Type::kMap && !inlined_) {
            sections_ += "\n[" + path_of(key) + "]\n";
            for (const auto& [name, entry] : value.entries)
                sections_ += key_text(name) + " = " + entry + "\n";
        } else if (notes.given != nullptr && !*notes.given) {
            // The default is written as a comment. If it were loaded again as a key, it would also
            // limit gRPC calls.
            lines_.push_back("# " + std::string(key) + ": " + value.literal + ", but none for gRPC calls");
        } else {
            lines_.push_back(std::string(key) + " = " + value.literal);
        }
    }

    void on_tables(Key key, const Tables& all, const Notes& notes) override {
        if (!notes.shown || all.size == 0) return;

        const bool array = all.shape == Tables::Shape::kArray;
        const bool inlined = inlined_ || notes.inlined;
        std::vector<std::string> values;
        for (std::size_t i = 0; i < all.size; ++i) {
            const std::string path = path_of(key) + (all.names.empty() ? "" : "." + key_text(all.names[i]));
            TomlWriter inner(secrets(), path, inlined);
            all.visit(inner, i);
            if (!inlined) {
                sections_ += (array ? "\n[[" + path + "]]\n" : "\n[" + path + "]\n") + inner.text();
            } else if (!inner.lines_.empty() || notes.unset.empty()) {
                values.push_back(inner.text());
            }
        }

        if (values.empty()) return;
        lines_.push_back(std::string(key) + " = " +
                         (array ? "[" + joined(values, ", ") + "]" : values.front()));
    }

    std::string path_;
    bool inlined_;
    std::vector<std::string> lines_;
    std::string sections_;  // each after an empty line
};

// Collects the value of each key and table that is declared with `restart`.
class RestartValues final : public FieldPrinter {
  public:
    using Values = std::map<std::string, std::string>;
    RestartValues(Values& out, std::string prefix) : out_(out), prefix_(std::move(prefix)) {}

  private:
    void on_value(Key key, const PrintedField& value, const Notes& notes) override {
        if (notes.restart) out_[prefix_ + std::string(key)] = value.literal;
    }

    void on_tables(Key key, const Tables& all, const Notes& notes) override {
        const std::string path = prefix_ + std::string(key);
        // Routes and clusters never need a restart. Skipping them matters, because the alerts run this
        // comparison each second, and there may be thousands of routes.
        if (path == "route" || path == "cluster") return;
        for (std::size_t i = 0; i < all.size; ++i) {
            if (notes.restart) {
                TomlWriter whole(Secrets::kShow, path, /*inlined=*/true);
                all.visit(whole, i);
                out_[path] += whole.text();
            } else {
                const std::string entry = all.names.empty() ? path : path + "." + key_text(all.names[i]);
                RestartValues inner(out_,
                                    (all.shape == Tables::Shape::kArray ? indexed(path, i) : entry) + ".");
                all.visit(inner, i);
            }
        }
    }

    Values& out_;
    std::string prefix_;
};

RestartValues::Values restart_values(const Settings& settings) {
    RestartValues::Values values;
    RestartValues collector(values, "");
    print_settings(collector, settings);
    return values;
}

}  // namespace

std::string to_toml(const Settings& settings, Secrets secrets) {
    TomlWriter writer(secrets, /*path=*/"", /*inlined=*/false);
    print_settings(writer, settings);
    return writer.text().substr(1);  // without the first empty line
}

std::string to_toml(const RouteSettings& route, const RouteSettings& defaults) {
    const auto whole = [](RouteSettings settings) {
        TomlWriter writer(Secrets::kHide, "route", /*inlined=*/false);
        describe(writer, settings);
        return writer.text();
    };
    const std::string omitted = std::string("\n").append(whole(defaults));

    std::string out = "[[route]]\n";
    std::istringstream lines(whole(route));
    for (std::string line; std::getline(lines, line);) {
        const bool is_key = !line.empty() && line.front() != '[';
        if (!is_key || omitted.find('\n' + line + '\n') == std::string::npos) out.append(line).append("\n");
    }
    return out;
}

std::vector<std::string> changes_needing_restart(const Settings& running, const Settings& next) {
    RestartValues::Values before = restart_values(running);
    const RestartValues::Values after = restart_values(next);
    for (const auto& entry : after)
        before.try_emplace(entry.first);

    std::vector<std::string> keys;
    for (const auto& [key, value] : before) {
        const auto found = after.find(key);
        if (found == after.end() || found->second != value) keys.push_back(key);
    }
    return keys;
}

}  // namespace outrider::config
