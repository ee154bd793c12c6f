#include "base/json/reader.h"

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

}  // namespace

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
