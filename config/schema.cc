// The visitors in this file start with empty settings. Wherever the settings can have a table, a visitor adds
// an empty table and visits it. That way, the visitor sees every setting with its default value.
#include "config/schema.h"

#include <vector>

#include "base/bytes.h"
#include "config/settings/settings.h"
#include "config/text/field_printer.h"

namespace outrider::config {
namespace {

using FieldType = PrintedField::Type;

void visit_defaults(FieldPrinter& printer) {
    Settings settings;
    describe(printer, settings);
}

std::string json_string(std::string_view text) {
    return '"' + json_escaped(text) + '"';
}

// Builds an indented JSON object from values that are already JSON.
class JsonObject {
  public:
    JsonObject& add(std::string_view name, std::string_view value) {
        text_ += (text_.empty() ? "\n  " : ",\n  ") + json_string(name) + ": ";
        for (const char c : value) {
            text_ += c;
            if (c == '\n') text_ += "  ";
        }
        return *this;
    }
    std::string text() const { return "{" + text_ + "\n}"; }

  private:
    std::string text_;
};

std::string json_strings(const std::vector<std::string>& texts) {
    std::vector<std::string> quoted;
    for (const std::string& text : texts)
        quoted.push_back(json_string(text));
    return "[" + joined(quoted, ", ") + "]";
}

// Builds the schema of one table.
class SchemaWriter final : public FieldPrinter {
  public:
    // Adds the keywords that describe the visited table.
    JsonObject& finish(JsonObject& schema, std::string_view type = R"("object")") const {
        schema.add("type", type).add("additionalProperties", "false");
        if (!required_.empty()) schema.add("required", json_strings(required_));
        return schema.add("properties", properties_.text());
    }

  private:
    static void add_type(JsonObject& schema, const PrintedField& value, const Notes& notes) {
        switch (value.type) {
            case FieldType::kBoolean:
                schema.add("type", R"("boolean")");
                break;
            case FieldType::kInteger:
            case FieldType::kNumber:
                schema.add("type", value.type == FieldType::kInteger ? R"("integer")" : R"("number")");
                schema.add("minimum", value.min).add("maximum", value.max);
                break;
            case FieldType::kString:
                schema.add("type", R"("string")");
                // The value may also be an environment variable instead of one of the allowed words.
                if (!value.words.empty())
                    schema.add("anyOf",
                               R"([{"enum": )" + json_strings(value.words) + R"(}, {"pattern": "\\$\\{"}])");
                break;
            case FieldType::kList:
                schema.add("type", type_of_list(notes));
                schema.add("minItems", value.min).add("maxItems", value.max);
                schema.add("items",
                           notes.numbers ? R"({"type": ["string", "integer"]})" : R"({"type": "string"})");
                break;
            case FieldType::kMap:
                schema.add("type", R"("object")").add("additionalProperties", R"({"type": "string"})");
                break;
            case FieldType::kMapOfLists:
                schema.add("type", R"("object")");
                schema.add("additionalProperties",
                           R"({"type": ["string", "array"], "items": {"type": "string"}})");
                break;
        }
    }

    static const char* type_of_list(const Notes& notes) {
        if (notes.or_boolean != nullptr) return R"(["boolean", "array"])";
        if (notes.or_string) return R"(["string", "array"])";
        return R"("array")";
    }

    void on_value(Key key, const PrintedField& value, const Notes& notes) override {
        JsonObject schema;
        schema.add("description", json_string(notes.doc));
        add_type(schema, value, notes);
        if (!notes.required.empty()) {
            required_.emplace_back(key);
        } else if (notes.unset.empty() && value.entries.empty()) {
            schema.add("default", value.literal);
        }
        properties_.add(key, schema.text());
    }

    void on_tables(Key key, const Tables& all, const Notes& notes) override {
        SchemaWriter inner;
        all.add(inner, "");
        JsonObject schema;
        JsonObject entry;
        schema.add("description", json_string(notes.doc));
        if (all.shape == Tables::Shape::kArray) {
            schema.add("type", R"("array")").add("minItems", std::to_string(all.count.min));
            schema.add("maxItems", std::to_string(all.count.max)).add("items", inner.finish(entry).text());
        } else if (all.shape == Tables::Shape::kNamed) {
            schema.add("type", R"("object")").add("maxProperties", std::to_string(all.count.max));
            schema.add("additionalProperties", inner.finish(entry).text());
        } else if (notes.off != nullptr) {
            inner.finish(schema, R"(["object", "boolean"])").add("not", R"({"const": true})");
        } else {
            inner.finish(schema);
        }
        properties_.add(key, schema.text());
    }

    JsonObject properties_;
    std::vector<std::string> required_;
};

// Adds the keys of one table, and of the tables below it, to a KeyIndex.
class KeyIndexer final : public FieldPrinter {
  public:
    KeyIndexer(KeyIndex& out, std::string path, bool array)
        : out_(out), path_(std::move(path)), array_(array) {}

  private:
    void add(Key key, const Notes& notes) {
        if (path_.empty() || !notes.known) return;
        out_[std::string(key)].insert(array_ ? "[[" + path_ + "]]" : "[" + path_ + "]");
    }

    void on_value(Key key, const PrintedField&, const Notes& notes) override { add(key, notes); }

    void on_tables(Key key, const Tables& all, const Notes& notes) override {
        add(key, notes);
        std::string path = (path_.empty() ? "" : path_ + ".") + std::string(key);
        if (all.shape == Tables::Shape::kNamed) path += ".NAME";
        KeyIndexer inner(out_, path, all.shape == Tables::Shape::kArray);
        all.add(inner, "");
    }

    KeyIndex& out_;
    std::string path_;
    bool array_;
};

}  // namespace

std::string json_schema() {
    SchemaWriter writer;
    visit_defaults(writer);
    JsonObject schema;
    schema.add("$schema", json_string("http://json-schema.org/draft-07/schema#"));
    schema.add("title", json_string("The configuration of an outrider sidecar"));
    return writer.finish(schema).text() + "\n";
}

const KeyIndex& all_keys() {
    static const KeyIndex index = [] {
        KeyIndex keys;
        KeyIndexer indexer(keys, /*path=*/"", /*array=*/false);
        visit_defaults(indexer);
        return keys;
    }();
    return index;
}

}  // namespace outrider::config
