#include "base/json/reader.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "base/bytes.h"

namespace outrider {
namespace {

// Removes the first reference token from `pointer`, and returns it without escapes (RFC 6901 section 4).
std::string take_reference(std::string_view& pointer) {
    std::string token;
    std::size_t at = 1;
    for (; at < pointer.size() && pointer[at] != '/'; ++at) {
        if (pointer[at] == '~') {
            ++at;
            token += pointer[at] == '0' ? '~' : '/';
        } else {
            token += pointer[at];
        }
    }
    pointer.remove_prefix(at);
    return token;
}

const char* describe_error(simdjson::error_code code) {
    switch (code) {
        case simdjson::EMPTY:
            return "it is empty";
        case simdjson::DEPTH_ERROR:
            return JsonReader::kTooDeep;
        case simdjson::UTF8_ERROR:
            return "it is not UTF-8";
        case simdjson::NUMBER_ERROR:
            return "a number in it is malformed";
        case simdjson::MEMALLOC:
            return "there was not enough memory to parse it";
        default:
            return "it is not a single JSON value";
    }
}

}  // namespace

struct JsonReader::Buffers {
    dom::parser parser;
    std::unique_ptr<char[]> text;
    std::size_t text_capacity = 0;  // without the padding
};

std::unique_ptr<JsonReader::Buffers>& JsonReader::spare() {
    thread_local std::unique_ptr<Buffers> buffers;
    return buffers;
}

JsonReader::JsonReader(std::size_t depth_max) : buffers_(std::move(spare())) {
    if (!buffers_) buffers_ = std::make_unique<Buffers>();
    dom::parser& parser = buffers_->parser;
    // simdjson counts the document itself as a level.
    const auto code =
        parser.allocate(std::max(parser.capacity(), dom::MINIMAL_DOCUMENT_CAPACITY), depth_max + 1);
    require(code == simdjson::SUCCESS, "cannot allocate the JSON parser");
}

JsonReader::~JsonReader() {
    if (buffers_->text_capacity <= kKeptTextMax) spare() = std::move(buffers_);
}

std::string_view JsonReader::hold(std::string_view text) {
    if (!buffers_->text || buffers_->text_capacity < text.size()) {
        buffers_->text = std::make_unique_for_overwrite<char[]>(text.size() + simdjson::SIMDJSON_PADDING);
        buffers_->text_capacity = text.size();
    }
    char* const copy = buffers_->text.get();
    text.copy(copy, text.size());  // may be empty, without data
    std::memset(copy + text.size(), ' ', simdjson::SIMDJSON_PADDING);
    return {copy, text.size()};
}

std::optional<dom::element> JsonReader::parse(std::string_view held, NonFinite non_finite) {
    if (held.starts_with("\xef\xbb\xbf")) {
        error_ = "it begins with a byte order mark";
        return std::nullopt;
    }
    dom::parser& parser = buffers_->parser;
    dom::element element;
    simdjson::error_code code =
        parser.parse(held.data(), held.size(), /*realloc_if_needed=*/false).get(element);
    // simdjson's versions report values beyond their limits with different codes, so any error gets
    // a second try.
    if (code != simdjson::SUCCESS) code = parser.parse(with_plain_values(held, non_finite)).get(element);
    if (code == simdjson::SUCCESS) return element;
    error_ = describe_error(code);
    return std::nullopt;
}

JsonMember child_of(const JsonMember& parent, std::string_view token) {
    if (dom::object object; parent.element.get(object) == simdjson::SUCCESS)
        return find_members<1>(object, parent.text, {token})[0];

    dom::array array;
    const std::optional<std::uint64_t> index = parse_decimal(token);
    if (parent.element.get(array) != simdjson::SUCCESS || !index) return {};
    // RFC 6901 section 4 forbids leading zeros.
    if (token[0] == '0' && token != "0") return {};

    JsonSlices slices(parent.text);
    std::uint64_t position = 0;
    for (const dom::element element : array) {
        const std::string_view text = slices.next();
        if (position == *index) return {.element = element, .text = text, .count = 1};
        ++position;
    }
    return {};
}

JsonMember member_at(JsonMember node, std::string_view pointer) {
    while (!pointer.empty() && node.count == 1)
        node = child_of(node, take_reference(pointer));
    return node;
}

std::string minified(std::string_view text) {
    // simdjson writes whole SIMD vectors, so the output needs padding.
    std::string out(text.size() + simdjson::SIMDJSON_PADDING, ' ');
    std::size_t size = 0;
    const auto code = simdjson::minify(text.data(), text.size(), out.data(), size);
    require(code == simdjson::SUCCESS, "valid JSON must minify without error");
    out.resize(size);
    return out;
}

}  // namespace outrider
