// Decides which concurrent requests are identical, and which responses they may share. Pure;
// proxy/layers/collapse_layer.h does the sharing.
//
// A request shares the response of an identical request in flight whose response has not begun. Nothing is
// stored, so a later request makes its own call. The shared call may predate a write that a follower already
// knows of. A route that cannot accept such a stale response must not collapse.
//
// The rules follow RFC 9111, for a shared cache that collapses requests (section 4) and stores nothing.
//
// GET and HEAD requests without a body are collapsed, except those with
//   * Range or If-Range: the response is a part that others did not request;
//   * If-Match, If-None-Match, If-Modified-Since, If-Unmodified-Since: a 304 or 412 depends on one client's
//     validators;
//   * a credential (section 3.5, Cookie, an API's own), on which a response may depend without saying so;
//   * Cache-Control: no-cache, no-store, max-age=0 or Pragma: no-cache: the client demands its own response
//     (sections 5.2.1, 5.4);
//   * Expect, Upgrade.
// If `vary` names such a field, its values become part of the key, and requests with equal values are
// collapsed. That exception never applies to Range, If-Range, Expect, Upgrade or Cache-Control.
//
// The key consists of method, scheme and host (case-insensitive), target, and the ordered lines of each field
// in `vary`. HEAD and GET do not share.
//
// Every final status is shared except 206, 421, 401 and 407 (a challenge is for one client), and 304 and 412
// without validators in the key. Failures (5xx) are shared too, to spare a failing upstream a hundred
// identical requests. A response is not shared if it has
//   * Cache-Control: private, no-store, no-cache (section 5.2.2), with or without fields named;
//   * Set-Cookie;
//   * Vary: *, or a field that is not in `vary` (section 4.1): the followers may differ in that field.
// The first request then keeps the response, and each follower makes its own call.
//
// Invariant: a request whose key would exceed key_bytes_max is not collapsed.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>

namespace outrider::policy {

struct FieldView {
    std::string_view name;
    std::string_view value;
    bool credential = false;  // identifies the caller
};

struct CollapseRequest {
    std::string_view method;
    std::string_view scheme;
    std::string_view host;
    std::string_view target;
    bool has_body = false;
    std::span<const FieldView> fields;
};

// Returns the key of a collapsible request. `vary` holds field names in any case, in a fixed order per table.
std::optional<std::string> collapse_key(const CollapseRequest& request, std::span<const std::string> vary,
                                        std::size_t key_bytes_max);

struct CollapseResponse {
    int status = 200;
    std::span<const FieldView> fields;
};
enum class NotShared : std::uint8_t { kNone, kStatus, kCacheControl, kSetCookie, kVary };
NotShared why_not_shared(const CollapseResponse& response, std::span<const std::string> vary);

}  // namespace outrider::policy
