// Decides which concurrent requests are identical, and which responses they may share. Pure; proxy/request/shared.h does it.
//
// A request shares the response of an identical one that is under way and whose response has not begun. Nothing is stored: whoever comes
// later asks anew. A shared response is as old for those that joined as for the first, so one of them may be answered from before a write that
// it knows of; a route that must not do that must not collapse.
//
// The rules for sharing follow RFC 9111, read for a shared cache that collapses requests (section 4) and stores nothing.
//
// Requests that take part: GET and HEAD without a body. Not (as if there were no collapsing) those with
//   * Range or If-Range: the response is a part that others did not ask for;
//   * If-Match, If-None-Match, If-Modified-Since, If-Unmodified-Since: a 304 or 412 answers one client's validators;
//   * a credential (section 3.5, Cookie, an API's own), on which a response may depend without saying so;
//   * Cache-Control: no-cache, no-store, max-age=0 or Pragma: no-cache: its client asks for an answer of its own
//     (sections 5.2.1, 5.4);
//   * Expect, Upgrade.
// unless `vary` names that field: then its values are part of the key, and only requests equal in it share. Range,
// If-Range, Expect and Upgrade never, and Cache-Control neither.
//
// The key: method, scheme and host (without regard to case), target, and for each field of `vary` its lines in their
// order. HEAD and GET do not share.
//
// Responses that are shared: any final status but 206, 304 and 412 without validators in the key, 401 and 407 (a
// challenge is one client's), and 421. Failures (5xx) are shared too: sparing a failing upstream the same
// request a hundred times is what collapsing is for. Not those that say
//   * Cache-Control: private, no-store, no-cache (section 5.2.2), with or without fields named;
//   * Set-Cookie;
//   * Vary: *, or a field that is not in `vary` (section 4.1): the followers may differ in it.
// Then the first request keeps the response and the others go their own way, each by itself.
//
// Invariant: a key is at most key_bytes_max long, or its request takes no part.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace outrider::policy {

struct FieldView {
    std::string_view name;
    std::string_view value;
    bool credential = false;  // says who the caller is
};

struct CollapseRequest {
    std::string_view method;
    std::string_view scheme;
    std::string_view host;
    std::string_view target;
    bool has_body = false;
    std::span<const FieldView> fields;
};

// The key of a request that takes part; `vary`: field names, in any case, always in the same order for a table.
std::optional<std::string> collapse_key(const CollapseRequest& request, std::span<const std::string> vary,
                                        std::size_t key_bytes_max);

struct CollapseResponse {
    int status = 200;
    std::span<const FieldView> fields;
};
enum class NotShared : std::uint8_t { kNone, kStatus, kCacheControl, kSetCookie, kVary };
NotShared why_not_shared(const CollapseResponse& response, std::span<const std::string> vary);
std::string_view to_text(NotShared why);

}  // namespace outrider::policy
