#include "cli/inject/yaml_reader.h"

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <iterator>
#include <map>
#include <new>

#include <yaml.h>

#include "base/contains.h"
#include "base/utf8.h"

namespace outrider::cli {
namespace {

constexpr std::size_t kDepthMax = 100;
constexpr std::size_t kKeysMax = 5000;  // key lookups take linear time
// Bounds the memory of all values. A few nested aliases can otherwise expand to gigabytes.
constexpr std::size_t kExpandedBytesMax = std::size_t{64} << 20;
constexpr std::size_t kNodeBytes = 64;
constexpr std::size_t kDocumentBytes = 512;
// libyaml compares each %TAG directive with all earlier ones.
constexpr std::size_t kTagDirectivesMax = 1000;

struct YamlFailure {
    std::size_t offset;
    std::string reason;
};

std::string from_yaml(const yaml_char_t* text) {
    return text == nullptr ? "" : reinterpret_cast<const char*>(text);
}

// Collects the entries of a map in linear time. A Json would search its keys for each new one, and copy all
// its values whenever it grows.
class MapBuilder {
  public:
    std::size_t size() const { return entries_.size(); }

    void set(const std::string& key, Json value) { entries_[position_of(key)].second = std::move(value); }

    // Resolves a merge key (`<<`), whose value is a map or a list of maps. Existing keys win.
    void merge(const Json& from) {
        for (const Json& one : items_of(from))
            merge(one);
        if (!from.is_object()) return;
        for (auto entry = from.begin(); entry != from.end(); ++entry) {
            if (!positions_.contains(entry.key())) set(entry.key(), *entry);
        }
    }

    Json finish() && {
        return Json::object_t(std::make_move_iterator(entries_.begin()),
                              std::make_move_iterator(entries_.end()));
    }

  private:
    std::size_t position_of(const std::string& key) {
        const auto [found, is_new] = positions_.try_emplace(key, entries_.size());
        if (is_new) entries_.emplace_back(key, nullptr);
        return found->second;
    }

    std::vector<std::pair<std::string, Json>> entries_;
    std::map<std::string, std::size_t> positions_;
};

void check_tag_directives(std::string_view text) {
    std::size_t count = 0;
    for (std::size_t at = text.find("%TAG"); at != std::string_view::npos; at = text.find("%TAG", at + 1)) {
        // A directive begins a line, and YAML also has line breaks outside ASCII.
        if (at == 0 || text[at - 1] == '\n' || text[at - 1] == '\r' || (text[at - 1] & 0x80) != 0) ++count;
        if (count > kTagDirectivesMax) throw YamlFailure{at, "the file has more than 1000 %TAG directives"};
    }
}

// Builds the documents from libyaml's events. Throws YamlFailure.
class YamlReader {
  public:
    explicit YamlReader(std::string_view text) : text_(text) {
        if (yaml_parser_initialize(&parser_) == 0) throw std::bad_alloc();
        const std::string_view rest = text.substr(first_byte_);
        yaml_parser_set_encoding(&parser_, YAML_UTF8_ENCODING);
        yaml_parser_set_input_string(&parser_, reinterpret_cast<const unsigned char*>(rest.data()),
                                     rest.size());
        for (std::size_t i = first_byte_; i < text.size(); ++i) {
            if (!is_utf8_continuation(text[i])) offsets_.push_back(i);
        }
    }
    YamlReader(const YamlReader&) = delete;
    YamlReader& operator=(const YamlReader&) = delete;
    ~YamlReader() {
        yaml_event_delete(&event_);
        yaml_parser_delete(&parser_);
    }

    std::vector<YamlDocument> documents() {
        std::vector<YamlDocument> all;
        while (next() != YAML_STREAM_END_EVENT) {
            if (event_.type != YAML_DOCUMENT_START_EVENT) continue;
            anchors_.clear();
            charge(kDocumentBytes, 0);
            next();
            all.push_back(node(0));
        }
        return all;
    }

  private:
    // Converts libyaml's position, which counts characters, to a byte offset.
    std::size_t offset(const yaml_mark_t& mark) const {
        return mark.index < offsets_.size() ? offsets_[mark.index] : text_.size();
    }

    [[noreturn]] void fail(std::string reason) const {
        throw YamlFailure{offset(event_.start_mark), std::move(reason)};
    }

    yaml_event_type_t next() {
        yaml_event_delete(&event_);
        if (yaml_parser_parse(&parser_, &event_) != 0) return event_.type;
        if (parser_.error == YAML_READER_ERROR)
            throw YamlFailure{first_byte_ + parser_.problem_offset, "the file is not UTF-8 text"};
        throw YamlFailure{offset(parser_.problem_mark),
                          parser_.problem != nullptr ? parser_.problem : "out of memory"};
    }

    // Accounts for one node whose text has `bytes` bytes. Fails if the limit on nesting or memory is
    // exceeded.
    void charge(std::size_t bytes, std::size_t depth) {
        if (depth > kDepthMax) fail("values are nested more than 100 levels deep");
        bytes_ += kNodeBytes + bytes;
        if (bytes_ > kExpandedBytesMax)
            fail("the file has too many values, or its aliases expand to too many");
    }

    void charge_copy(const Json& value, std::size_t depth) {
        charge(value.is_string() ? value.get_ref<const std::string&>().size() : 0, depth);
        if (!value.is_structured()) return;
        for (auto item = value.begin(); item != value.end(); ++item) {
            if (value.is_object()) charge(item.key().size(), depth);
            charge_copy(*item, depth + 1);
        }
    }

    // Reads the node that begins with the current event.
    YamlDocument node(std::size_t depth) {
        charge(0, depth);
        YamlDocument out{.value = {},
                         .root = {.begin = offset(event_.start_mark), .end = offset(event_.end_mark)}};
        std::string anchor;
        if (event_.type == YAML_ALIAS_EVENT) {
            const auto found = anchors_.find(from_yaml(event_.data.alias.anchor));
            if (found == anchors_.end()) fail("the referenced anchor is not defined");
            charge_copy(found->second, depth);
            out.value = found->second;
            out.root.kind = YamlNode::Kind::kAlias;
        } else if (event_.type == YAML_SCALAR_EVENT) {
            anchor = from_yaml(event_.data.scalar.anchor);
            scalar(out);
        } else if (event_.type == YAML_SEQUENCE_START_EVENT) {
            anchor = from_yaml(event_.data.sequence_start.anchor);
            list(out, depth);
        } else {
            anchor = from_yaml(event_.data.mapping_start.anchor);
            map(out, depth);
        }
        if (!anchor.empty()) {
            charge_copy(out.value, depth);
            anchors_[anchor] = out.value;
        }
        return out;
    }

    void scalar(YamlDocument& out) const {
        const auto& data = event_.data.scalar;
        const std::string text(reinterpret_cast<const char*>(data.value), data.length);
        const bool plain = data.style == YAML_PLAIN_SCALAR_STYLE && from_yaml(data.tag) != YAML_STR_TAG;
        out.value = plain ? plain_scalar(text) : Json(text);
        if (data.style != YAML_LITERAL_SCALAR_STYLE && data.style != YAML_FOLDED_SCALAR_STYLE) return;
        out.root.kind = YamlNode::Kind::kText;
        // Empty lines at the end belong to the scalar only if its value has them.
        std::size_t last = text_.find_last_not_of(" \r\n", out.root.end - 1) + 1;
        if (text.ends_with("\n\n")) last = text_.rfind('\n', out.root.end - 1);
        out.root.end = std::min(text_.find_first_of("\r\n", last), out.root.end);
    }

    void list(YamlDocument& out, std::size_t depth) {
        out.root.kind = YamlNode::Kind::kList;
        out.root.flow = event_.data.sequence_start.style == YAML_FLOW_SEQUENCE_STYLE;
        out.value = Json::array();
        while (next() != YAML_SEQUENCE_END_EVENT) {
            YamlDocument item = node(depth + 1);
            out.value.push_back(std::move(item.value));
            out.root.children.push_back(std::move(item.root));
        }
        close(out.root);
    }

    void map(YamlDocument& out, std::size_t depth) {
        out.root.kind = YamlNode::Kind::kMap;
        out.root.flow = event_.data.mapping_start.style == YAML_FLOW_MAPPING_STYLE;
        MapBuilder entries;
        while (next() != YAML_MAPPING_END_EVENT) {
            const YamlDocument key = node(depth + 1);
            if (key.value.is_structured()) throw YamlFailure{key.root.begin, "a key must be a scalar"};
            next();
            YamlDocument item = node(depth + 1);
            item.root.key = key.value.is_string() ? text_of(key.value) : key.value.dump();
            item.root.key_begin = key.root.begin;
            if (item.root.key == "<<") {
                entries.merge(item.value);
            } else {
                entries.set(item.root.key, std::move(item.value));
            }
            out.root.children.push_back(std::move(item.root));
            if (std::max(entries.size(), out.root.children.size()) > kKeysMax)
                fail("a map has more than 5000 keys");
        }
        out.value = std::move(entries).finish();
        close(out.root);
    }

    // Records where a map or a list ends. In block style, libyaml places the end event at the next token,
    // which comes after any comments. So use the end of the last child instead.
    void close(YamlNode& collection) const {
        const bool own_end = collection.flow || collection.children.empty();
        collection.end = own_end ? offset(event_.end_mark) : collection.children.back().end;
    }

    const std::string_view text_;
    const std::size_t first_byte_ = byte_order_mark_size(text_);
    // Holds the byte offset of each character.
    std::vector<std::size_t> offsets_;
    yaml_parser_t parser_{};
    yaml_event_t event_{};
    std::map<std::string, Json> anchors_;
    std::size_t bytes_ = 0;
};

}  // namespace

Json plain_scalar(const std::string& text) {
    const auto among = [&](std::initializer_list<std::string_view> words) { return contains(words, text); };
    if (among({"", "~", "null", "Null", "NULL"})) return nullptr;
    if (among({"true", "True", "TRUE", "yes", "Yes", "YES", "y", "Y", "on", "On", "ON"})) return true;
    if (among({"false", "False", "FALSE", "no", "No", "NO", "n", "N", "off", "Off", "OFF"})) return false;
    if (text.find_first_of("+-.0123456789") != 0) return text;

    char* end = nullptr;
    errno = 0;
    const std::int64_t integer = std::strtoll(text.c_str(), &end, 0);
    if (errno == 0 && *end == '\0') return integer;
    if (text.find_first_not_of("+-.0123456789eE") != std::string::npos) return text;
    errno = 0;
    const double real = std::strtod(text.c_str(), &end);
    return errno == 0 && *end == '\0' ? Json(real) : Json(text);
}

std::string position_in(std::string_view text, std::size_t offset) {
    const std::string_view before = text.substr(0, offset);
    return std::to_string(std::count(before.begin(), before.end(), '\n') + 1) + ":" +
           std::to_string(before.size() - (before.rfind('\n') + 1) + 1);
}

Result<std::vector<YamlDocument>> read_yaml(std::string_view text, const Locator& locate) {
    if (text.empty()) return std::vector<YamlDocument>();
    try {
        check_tag_directives(text);
        return YamlReader(text).documents();
    } catch (const YamlFailure& failure) {
        const std::string place = locate ? locate(failure.offset) : position_in(text, failure.offset);
        return Error{place + ": " + failure.reason};
    }
}

}  // namespace outrider::cli
