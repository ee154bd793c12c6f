#include "filters/idempotency/key_in_body.h"

#include <algorithm>
#include <string>

#include "base/bytes.h"

namespace outrider::filters {
namespace {

std::string bare_type_of(const EncodedBody& body) {
    return to_lower(trim_ows(body.content_type.substr(0, body.content_type.find(';'))));
}

}  // namespace

EncodedBody encoded_body(const http::RequestHead& head, std::string_view bytes) {
    return {bytes, head.value_of(http::FieldId::kContentType), head.value_of("Content-Encoding")};
}

bool has_vague_type(const EncodedBody& body) {
    const std::string type = bare_type_of(body);
    return type.empty() || type == "text/plain" || type == "application/x-www-form-urlencoded";
}

bool may_be_json(const EncodedBody& body) {
    if (!has_vague_type(body)) {
        const std::string type = bare_type_of(body);
        return type.ends_with("/json") || type.ends_with("+json");
    }
    if (body.compressed()) return true;

    std::string_view text = body.bytes;
    if (text.starts_with("\xef\xbb\xbf")) text.remove_prefix(3);
    text.remove_prefix(std::min(text.find_first_not_of(" \t\r\n"), text.size()));
    return text.empty() || text.starts_with('{') || text.starts_with('[') || text.starts_with("payload=") ||
           text.find("&payload=") != std::string_view::npos;
}

}  // namespace outrider::filters
