#include "base/json/body_values.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/byte_scan.h"
#include "base/bytes.h"
#include "base/json/reader.h"
#include "base/json/slices.h"

namespace outrider {
namespace {

constexpr std::size_t kBodyDepthMax = 1024;

BodyValue absent_value() {
    return {BodyValue::Kind::kAbsent, "is missing"};
}
BodyValue repeated_value() {
    return {BodyValue::Kind::kMalformed, "occurs more than once"};
}
BodyValue unreadable_value(const std::string& because) {
    return {BodyValue::Kind::kUnreadable, "cannot be read, because " + because};
}

BodyValue value_at(JsonMember node, std::string_view pointer) {
    node = member_at(node, pointer);
    if (node.count != 1) return node.count == 0 ? absent_value() : repeated_value();
    if (node.element.is_null()) return absent_value();
    if (node.element.is_number()) return {BodyValue::Kind::kFound, std::string(node.text)};
    std::string_view string;
    if (node.element.get(string) != simdjson::SUCCESS)
        return {BodyValue::Kind::kUnreadable, "is neither a string nor a number"};
    // Reject lone surrogates. The reader replaces each of them with U+FFFD, so two different ids could become
    // equal.
    if (with_plain_values(node.text) != node.text)
        return {BodyValue::Kind::kMalformed, "is not valid Unicode"};
    return {BodyValue::Kind::kFound, std::string(string)};
}

// By default, curl labels a body as a form even if it is JSON. So check the body's first character as well as
// its Content-Type.
bool is_form(const EncodedBody& body) {
    const std::string_view type = trim_ows(body.content_type.substr(0, body.content_type.find(';')));
    const std::string_view text = trim_json(body.bytes);
    return iequals(type, "application/x-www-form-urlencoded") && !text.starts_with('{') &&
           !text.starts_with('[');
}

}  // namespace

bool EncodedBody::compressed() const {
    return !content_encoding.empty() && !iequals(content_encoding, "identity");
}

std::vector<BodyValue> read_body_values(const EncodedBody& body, std::span<const std::string_view> pointers) {
    const auto for_all = [&](const BodyValue& value) {
        return std::vector<BodyValue>(pointers.size(), value);
    };
    if (body.bytes.empty()) return for_all(absent_value());
    if (body.compressed()) return for_all(unreadable_value("the body is compressed"));

    std::string_view text = body.bytes;
    BodyValue payload;
    if (is_form(body)) {
        payload = form_value(text, "payload");
        if (payload.kind == BodyValue::Kind::kMalformed) return for_all(payload);
        if (payload.kind == BodyValue::Kind::kAbsent)
            return for_all(unreadable_value("the body is a form without a payload field"));
        text = payload.text;
    }

    // RFC 8259 section 8.1 lets a parser ignore a byte order mark.
    if (text.starts_with("\xef\xbb\xbf")) text.remove_prefix(3);
    JsonReader reader(kBodyDepthMax);
    const std::string_view padded = reader.hold(trim_json(text));
    const std::optional<dom::element> root = reader.parse(padded);
    if (!root) {
        BodyValue unreadable = unreadable_value("the body is not JSON (" + reader.error() + ")");
        unreadable.is_too_deep = reader.error() == JsonReader::kTooDeep;
        return for_all(unreadable);
    }

    std::vector<BodyValue> values;
    for (const std::string_view pointer : pointers)
        values.push_back(value_at({.element = *root, .text = padded, .count = 1}, pointer));
    return values;
}

std::size_t memory_to_read(std::string_view body) {
    // The values are counted by the punctuation that precedes each of them. For each value, simdjson needs
    // entries in its index, and up to two words in its parsed document.
    constexpr std::size_t kBytesPerValue = 24;
    const std::size_t values =
        count_bytes(body, [](auto c) { return c == ',' || c == ':' || c == '[' || c == '{' || c == '%'; });
    // The text is held up to three times: as a padded copy, as unescaped strings, and, for an HTML form, as
    // the decoded payload field.
    return 3 * body.size() + kBytesPerValue * values;
}

std::string form_decoded(std::string_view text) {
    std::string spaced(text);
    std::replace(spaced.begin(), spaced.end(), '+', ' ');
    std::optional<std::string> plain = percent_decoded(spaced);
    return plain ? std::move(*plain) : std::move(spaced);
}

BodyValue form_value(std::string_view form, std::string_view name) {
    BodyValue value = absent_value();
    while (!form.empty()) {
        const std::string_view field = take_until(form, '&');
        const std::string_view encoded_name = field.substr(0, field.find('='));
        if (encoded_name.size() < name.size() || form_decoded(encoded_name) != name) continue;
        if (value.kind == BodyValue::Kind::kFound) return repeated_value();
        value = {BodyValue::Kind::kFound,
                 form_decoded(field.substr(std::min(encoded_name.size() + 1, field.size())))};
    }
    return value;
}

}  // namespace outrider
