// Builds the frame of the pages for browsers: the sidecar's overview and the quorum's view of the fleet.
// Pure.
//
// A page needs no other resource. Its Content-Security-Policy admits only its own style and script, and
// requests to its own origin. So text that escapes by mistake can neither run nor send anything.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace outrider::page {

extern const char* const kStyle;         // style.css
extern const char* const kCommonScript;  // common.js

// Escapes untrusted text for an element or a quoted attribute. Invalid UTF-8, control characters and marks
// that change the text's direction become U+FFFD. After `bytes_max` bytes of input, the text ends with "…".
std::string escaped(std::string_view text, std::size_t bytes_max = std::string_view::npos);

struct Document {
    std::string html;
    std::string content_policy;
};

// `title` is text, and `body` is HTML. `nonce` must be unpredictable, and consist of letters and digits.
Document make_document(std::string_view title, std::string_view body, std::string_view script,
                       std::string_view nonce);

}  // namespace outrider::page
