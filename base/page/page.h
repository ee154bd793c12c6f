// Builds the HTML document around a status page: the sidecar's admin UI, or the control plane's fleet page.
//
// A page loads no other resource. Its Content-Security-Policy admits only its own style and script, and
// requests to its own origin. Even if untrusted text is left unescaped by mistake, it cannot run scripts or
// send data elsewhere.
#pragma once

#include <string>
#include <string_view>

namespace outrider::page {

extern const char* const kStyle;         // style.css
extern const char* const kCommonScript;  // common.js

// Escapes untrusted text for an element's content or a quoted attribute. It also applies printable_lines().
std::string escaped(std::string_view text);

// Escapes an untrusted message for an element's content, and shows its `commands` as code.
// Only a backtick at the start of a word opens code, so a client's path keeps its backticks.
// message() in proxy/pages/elements.js follows the same rule.
std::string message_html(std::string_view text);

struct Document {
    std::string html;

    // The response must carry this value in its Content-Security-Policy header.
    std::string content_policy;
};

// Returns a whole page. `title` is escaped, but the HTML in `body` and the JavaScript in `script` are
// trusted. With an empty `script`, the page has none. `nonce` must be unpredictable, and consist of letters
// and digits.
Document make_document(std::string_view title, std::string_view body, std::string_view script,
                       std::string_view nonce);

}  // namespace outrider::page
