// Builds the frame of the pages for browsers: the sidecar's overview and the quorum's view of the fleet.
// Pure.
//
// A page needs no other resource. Its Content-Security-Policy admits only its own style and script, and
// requests to its own origin. So text that escapes by mistake can neither run nor send anything.
#pragma once

#include <string>
#include <string_view>

namespace outrider::page {

extern const char* const kStyle;         // style.css
extern const char* const kCommonScript;  // common.js

// Escapes untrusted text for an element or a quoted attribute, after printable_lines().
std::string escaped(std::string_view text);

struct Document {
    std::string html;
    std::string content_policy;
};

// `title` is text, and `body` is HTML. `nonce` must be unpredictable, and consist of letters and digits.
Document make_document(std::string_view title, std::string_view body, std::string_view script,
                       std::string_view nonce);

}  // namespace outrider::page
