// Compares the value of Content-Type with a media type (RFC 9110 section 8.3.1).
#pragma once

#include <string_view>

#include "base/bytes.h"
#include "base/http/message.h"

namespace outrider::http {

inline constexpr std::string_view kEventStreamType = "text/event-stream";

// Ignores parameters and letter case.
inline bool is_media_type(std::string_view content_type, std::string_view type) {
    return iequals(content_type.substr(0, content_type.find_first_of("; \t")), type);
}

// A response with a length ends by itself, whatever its type.
inline bool is_event_stream(const ResponseHead& head) {
    if (head.framing == Framing::kLength || head.framing == Framing::kNone) return false;
    return is_media_type(head.value_of(FieldId::kContentType), kEventStreamType);
}

}  // namespace outrider::http
