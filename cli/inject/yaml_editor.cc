#include "cli/inject/yaml_editor.h"

#include <algorithm>
#include <map>
#include <string_view>

#include "cli/inject/yaml_reader.h"
#include "cli/inject/yaml_writer.h"

namespace outrider::cli {
namespace {

// Editing can take several passes. A change inside an anchored node also changes every alias of that anchor,
// so the next pass replaces those aliases with the values that they should have.
constexpr int kPassesMax = 4;
// Limits how far ahead to search for a list item that has changed its position. If the item has moved
// farther, the item at its old position is edited in place instead.
constexpr std::size_t kLookAheadMax = 16;
constexpr std::size_t kNone = std::string::npos;

// Describes what happens to one child of a map or a list. The steps for one map or list are ordered as the
// children will appear in the new text.
struct EditStep {
    std::size_t child = kNone;     // kNone: inserted
    const Json* before = nullptr;  // null: text stays
    const Json* after = nullptr;   // null: removed
    std::string key{};
};

bool same_item(const Json& a, const Json& b) {
    const Json& name = at(a, "name");
    return name.is_string() ? name == at(b, "name") : same_value(a, b);
}

bool occurs_from(const Json& item, const Json& list, std::size_t first) {
    for (std::size_t i = first; i < std::min(list.size(), first + kLookAheadMax); ++i) {
        if (same_item(item, list[i])) return true;
    }
    return false;
}

std::vector<EditStep> list_steps(const Json& before, const Json& after) {
    std::vector<EditStep> steps;
    for (std::size_t i = 0, j = 0; i < before.size() || j < after.size();) {
        const bool differ = i < before.size() && j < after.size() && !same_item(before[i], after[j]);
        if (i == before.size() || (differ && occurs_from(before[i], after, j))) {
            steps.push_back({.after = &after[j]});
            ++j;
        } else if (j == after.size() || (differ && occurs_from(after[j], before, i))) {
            steps.push_back({.child = i});
            ++i;
        } else {
            steps.push_back({.child = i, .before = &before[i], .after = &after[j]});
            ++i;
            ++j;
        }
    }
    return steps;
}

std::map<std::string_view, const Json*> values_by_key(const Json& map) {
    std::map<std::string_view, const Json*> values;
    for (auto entry = map.begin(); entry != map.end(); ++entry)
        values.emplace(entry.key(), &*entry);
    return values;
}

std::vector<EditStep> map_steps(const YamlNode& map, const Json& before, const Json& after) {
    const auto old_values = values_by_key(before);
    const auto new_values = values_by_key(after);
    std::map<std::string_view, std::size_t> last_written;
    for (std::size_t i = 0; i < map.children.size(); ++i)
        last_written[map.children[i].key] = i;

    std::vector<EditStep> steps;
    for (std::size_t i = 0; i < map.children.size(); ++i) {
        const std::string& key = map.children[i].key;
        if (key != "<<" && !new_values.contains(key)) {
            steps.push_back({.child = i});
        } else if (key == "<<" || last_written.at(key) > i) {
            // A merge key keeps its text, and so does a key that is overridden by a later duplicate.
            steps.push_back({.child = i, .after = &after});
        } else {
            steps.push_back(
                {.child = i, .before = old_values.at(key), .after = new_values.at(key), .key = key});
        }
    }
    for (auto entry = after.begin(); entry != after.end(); ++entry) {
        if (last_written.contains(entry.key())) continue;
        const auto merged = old_values.find(entry.key());
        if (merged == old_values.end() || !same_value(*merged->second, *entry))
            steps.push_back({.after = &*entry, .key = entry.key()});
    }
    return steps;
}

bool keeps_child(const EditStep& step) {
    return step.child != kNone && step.after != nullptr;
}

// Makes one pass over the text. Its edits come in the order of the text, and never overlap.
class YamlEditor {
  public:
    explicit YamlEditor(const std::string& text) : text_(text) {}

    void change_document(const YamlDocument& document, const Json& after) {
        json_ = document.root.flow;
        if (same_value(document.value, after) || change_children(document.root, document.value, after))
            return;
        replace(document.root.begin, document.root.end, one_line(after));
    }

    void append_document(const Json& value) {
        replace(text_.size(), text_.size(), "");
        if (!out_.empty() && !out_.ends_with('\n')) out_ += line_end_;
        out_ += indented("---\n" + block_yaml(value) + "\n", line_end_);
    }

    std::string finish() && { return std::move(out_) + text_.substr(copied_); }

  private:
    // Copies the text up to `begin`, and then writes `text` in place of the bytes up to `end`.
    void replace(std::size_t begin, std::size_t end, const std::string& text) {
        if (begin > copied_) out_ += std::string_view(text_).substr(copied_, begin - copied_);
        out_ += text;
        copied_ = std::max({copied_, begin, end});
    }

    std::size_t start_of_line(std::size_t offset) const {
        return offset == 0 ? 0 : text_.rfind('\n', offset - 1) + 1;
    }
    std::size_t end_of_line(std::size_t offset) const {
        return std::min(text_.find_first_of("\r\n", offset), text_.size());
    }
    bool begins_line(std::size_t offset) const {
        const std::size_t last = std::string_view(text_).substr(0, offset).find_last_not_of(' ');
        return last != kNone && text_[last] == '\n' && offset < text_.size() && text_[offset] != ' ';
    }
    // Returns a line break plus the indentation up to the column of `offset`.
    std::string line_start(std::size_t offset) const {
        const std::size_t start = start_of_line(offset);
        const std::size_t mark = start == 0 ? byte_order_mark_size(text_) : 0;
        return line_end_ + std::string(offset - start - std::min(mark, offset), ' ');
    }

    // Returns the offset at which a child begins, including its key or its dash.
    std::size_t head(const YamlNode& parent, std::size_t index) const {
        const YamlNode& child = parent.children[index];
        if (parent.kind == YamlNode::Kind::kMap) return child.key_begin;
        if (parent.flow) return child.begin;
        // Only white space, comments, an anchor and a tag can stand before the dash.
        std::size_t offset = index == 0 ? parent.begin : parent.children[index - 1].end;
        while (offset < child.begin && text_[offset] != '-') {
            const char c = text_[offset];
            if (c == '#') {
                offset = end_of_line(offset);
            } else if (c == '&' || c == '!') {
                offset = text_.find_first_of(" \t\r\n", offset);
            } else {
                ++offset;
            }
        }
        return std::min(offset, child.begin);
    }

    std::string one_line(const Json& value) const {
        return json_ ? value.dump(-1, ' ', /*ensure_ascii=*/false, Json::error_handler_t::replace)
                     : flow_yaml(value);
    }

    // Returns the text of a whole child, indented to the column of the sibling that begins at offset
    // `sibling`.
    std::string child_text(const YamlNode& parent, const EditStep& step, std::size_t sibling) const {
        const bool is_map = parent.kind == YamlNode::Kind::kMap;
        if (!parent.flow)
            return indented(is_map ? block_entry(step.key, *step.after) : block_item(*step.after),
                            line_start(sibling));
        const std::string key = is_map ? one_line(step.key) + ": " : "";
        if (!json_ || !begins_line(sibling)) return key + one_line(*step.after);
        return key +
               indented(step.after->dump(2, ' ', /*ensure_ascii=*/false, Json::error_handler_t::replace),
                        line_start(sibling));
    }

    // Edits a map or a list child by child. If none of its children would be kept, changes nothing and
    // returns false, and the caller replaces the whole node.
    bool change_children(const YamlNode& node, const Json& before, const Json& after) {
        std::vector<EditStep> steps;
        if (node.kind == YamlNode::Kind::kMap && after.is_object()) steps = map_steps(node, before, after);
        if (node.kind == YamlNode::Kind::kList && after.is_array()) steps = list_steps(before, after);
        const auto first_kept = std::find_if(steps.begin(), steps.end(), keeps_child);
        if (first_kept == steps.end()) return false;

        const std::size_t first = head(node, 0);
        // A whole input in JSON may be one line, which line_start() would scan for every change.
        const std::string separator =
            node.flow && !begins_line(first) ? ", " : (node.flow ? "," : "") + line_start(first);

        // Comments above the first child stay with that child.
        const bool whole_lines = !node.flow && begins_line(first);
        std::size_t cursor = whole_lines ? above_comments(first) : first;
        if (!whole_lines) replace(first, head(node, first_kept->child), "");
        for (auto step = steps.begin(); step != steps.end(); ++step) {
            if (step->child == kNone) {
                const std::string text = child_text(node, *step, first);
                replace(cursor, cursor,
                        step < first_kept && !whole_lines ? text + separator : separator + text);
                continue;
            }
            const std::size_t end = node.children[step->child].end;
            const std::size_t tail = node.flow ? end : end_of_line(end);
            if (step->after != nullptr) {
                change_child(node, *step);
            } else if (whole_lines || step > first_kept) {
                replace(node.flow ? cursor : end_of_line_before(head(node, step->child)), tail, "");
            }
            cursor = tail;
        }
        return true;
    }

    std::size_t end_of_line_before(std::size_t offset) const {
        const std::size_t start = start_of_line(offset);
        if (start == 0) return 0;
        const bool has_carriage_return = start >= 2 && text_[start - 2] == '\r';
        return start - (has_carriage_return ? 2 : 1);
    }

    // Returns the end of the last line before `offset` that is not a comment.
    std::size_t above_comments(std::size_t offset) const {
        for (offset = end_of_line_before(offset); start_of_line(offset) > 0;) {
            const std::size_t first = text_.find_first_not_of(' ', start_of_line(offset));
            if (first >= offset || text_[first] != '#') break;
            offset = end_of_line_before(offset);
        }
        return offset;
    }

    void change_child(const YamlNode& parent, const EditStep& step) {
        const YamlNode& child = parent.children[step.child];
        if (step.before == nullptr || same_value(*step.before, *step.after)) return;
        if (change_children(child, *step.before, *step.after)) return;
        const bool fits_line = !step.after->is_structured() && text_of(*step.after).find('\n') == kNone;
        if (child.kind == YamlNode::Kind::kScalar && child.begin < child.end && fits_line) {
            replace(child.begin, child.end, parent.flow ? one_line(*step.after) : block_scalar(*step.after));
        } else {
            const std::size_t begin = head(parent, step.child);
            replace(begin, child.end, child_text(parent, step, begin));
        }
    }

    const std::string& text_;
    const std::string line_end_ = text_.compare(end_of_line(0), 2, "\r\n") == 0 ? "\r\n" : "\n";
    // A document in flow style gets its new text as JSON.
    bool json_ = false;
    std::string out_;
    // The input before this offset was copied or replaced.
    std::size_t copied_ = 0;
};

}  // namespace

Result<std::string> rewrite_yaml(const std::string& text, const std::vector<Json>& documents,
                                 const Locator& locate) {
    std::string current = text;
    std::size_t first_change = 0;
    for (int pass = 0; pass < kPassesMax; ++pass) {
        const Result<std::vector<YamlDocument>> read = read_yaml(current, pass == 0 ? locate : Locator());
        if (!read && pass == 0) return read.error();
        if (!read || read->size() > documents.size()) break;
        const auto differs =
            std::mismatch(read->begin(), read->end(), documents.begin(), [](const auto& a, const Json& b) {
                return same_value(a.value, b);
            }).first;
        if (differs == read->end() && read->size() == documents.size()) return current;
        if (pass == 0 && differs != read->end()) first_change = differs->root.begin;

        YamlEditor editor(current);
        for (std::size_t i = 0; i < read->size(); ++i)
            editor.change_document((*read)[i], documents[i]);
        for (std::size_t i = read->size(); i < documents.size(); ++i)
            editor.append_document(documents[i]);
        current = std::move(editor).finish();
    }

    const std::string place = locate ? locate(first_change) : position_in(text, first_change);
    return Error{place + ": cannot edit this YAML in place; expand its anchors, merge keys and `?` keys"};
}

}  // namespace outrider::cli
