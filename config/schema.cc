// The visitors in this file start with empty settings. Wherever the settings can have a table, a visitor adds
// an empty table and visits it. That way, the visitor sees every setting with its default value.
#include "config/schema.h"

#include <vector>

#include <nlohmann/json.hpp>

#include "config/settings/settings.h"
#include "config/text/field_printer.h"

namespace outrider::config {
namespace {

using FieldType = PrintedField::Type;
using JsonSchema = nlohmann::ordered_json;

void visit_defaults(FieldPrinter& printer) {
    Settings settings;
    describe(printer, settings);
}

// Builds the schema of one table.
class SchemaWriter final : public FieldPrinter {
  public:
    // Returns the keywords that describe the visited table.
    JsonSchema keywords() const {
        JsonSchema schema = {{"type", "object"}, {"additionalProperties", false}};
        if (!required_.empty()) schema["required"] = required_;
        schema["properties"] = properties_;
        return schema;
    }

  private:
    static void add_type(JsonSchema& schema, const PrintedField& value, const Notes& notes) {
        const JsonSchema string = {{"type", "string"}};
        switch (value.type) {
            case FieldType::kBoolean:
                schema["type"] = "boolean";
                break;
            case FieldType::kInteger:
            case FieldType::kNumber:
                schema["type"] = value.type == FieldType::kInteger ? "integer" : "number";
                schema["minimum"] = JsonSchema::parse(value.min);
                schema["maximum"] = JsonSchema::parse(value.max);
                break;
            case FieldType::kString:
                schema["type"] = "string";
                // The value may also be an environment variable instead of one of the allowed words.
                if (!value.words.empty())
                    schema["anyOf"] = {{{"enum", value.words}}, {{"pattern", R"(\$\{)"}}};
                break;
            case FieldType::kList:
                schema["type"] = type_of_list(notes);
                schema["minItems"] = JsonSchema::parse(value.min);
                schema["maxItems"] = JsonSchema::parse(value.max);
                schema["items"] = string;
                if (notes.numbers) schema["items"]["type"] = {"string", "integer"};
                break;
            case FieldType::kMap:
                schema["type"] = "object";
                schema["additionalProperties"] = string;
                break;
            case FieldType::kMapOfLists:
                schema["type"] = "object";
                schema["additionalProperties"] = {{"type", {"string", "array"}}, {"items", string}};
                break;
        }
    }

    static JsonSchema type_of_list(const Notes& notes) {
        if (notes.or_boolean != nullptr) return {"boolean", "array"};
        if (notes.or_string) return {"string", "array"};
        return "array";
    }

    void on_value(Key key, const PrintedField& value, const Notes& notes) override {
        JsonSchema schema = {{"description", notes.doc}};
        add_type(schema, value, notes);
        if (!notes.required.empty()) {
            required_.emplace_back(key);
        } else if (notes.unset.empty() && value.entries.empty()) {
            schema["default"] = JsonSchema::parse(value.literal);
        }
        properties_[std::string(key)] = std::move(schema);
    }

    void on_tables(Key key, const Tables& all, const Notes& notes) override {
        SchemaWriter inner;
        all.add(inner, "");
        JsonSchema schema = {{"description", notes.doc}};
        if (all.shape == Tables::Shape::kArray) {
            schema.update({{"type", "array"}, {"minItems", all.count.min}, {"maxItems", all.count.max}});
            schema["items"] = inner.keywords();
        } else if (all.shape == Tables::Shape::kNamed) {
            schema.update({{"type", "object"}, {"maxProperties", all.count.max}});
            schema["additionalProperties"] = inner.keywords();
        } else {
            schema.update(inner.keywords());
            if (notes.off != nullptr)
                schema.update({{"type", {"object", "boolean"}}, {"not", {{"const", true}}}});
        }
        properties_[std::string(key)] = std::move(schema);
    }

    JsonSchema properties_ = JsonSchema::object();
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
    JsonSchema schema = {{"$schema", "http://json-schema.org/draft-07/schema#"},
                         {"title", "The configuration of an outrider sidecar"}};
    schema.update(writer.keywords());
    return schema.dump(2) + "\n";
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
