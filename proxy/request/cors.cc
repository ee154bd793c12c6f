#include "proxy/request/cors.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/contains.h"
#include "filters/compared_fields.h"

namespace outrider::proxy {
namespace {

// Returns true if both of these hold: the header `name` carries an idempotency key, and a browser lets a
// cross-origin page send that header only after a preflight request.
bool is_preflighted_key(const filters::Context& context, std::string_view name) {
    if (iequals(name, "Idempotency-Key")) return true;
    if (context.route == nullptr || !filters::is_key_field(context, name)) return false;
    constexpr std::string_view kWithoutPreflight[] = {"accept",       "accept-language", "content-language",
                                                      "content-type", "cookie",          "origin",
                                                      "range",        "referer",         "user-agent"};
    return !contains(kWithoutPreflight, to_lower(name));
}

}  // namespace

void allow_origin(filters::Context& context) {
    std::string_view origin;
    bool preflighted = false;
    for (const http::FieldRef& field : context.edits.received_fields()) {
        if (iequals(context.request->name(field), "Origin")) origin = context.request->value(field);
        preflighted |= is_preflighted_key(context, context.request->name(field));
    }

    if (origin.empty() || !preflighted) return;
    const auto add = [&context](std::string_view name, std::string_view value) {
        // Skip a header that the route's header rules add too, because a browser rejects a response that has
        // it twice.
        const auto same = [name](const auto& rule) { return iequals(rule.first, name); };
        if (context.route == nullptr || std::ranges::none_of(context.route->response_headers.add, same))
            context.response_fields.add(name, value);
    };
    add("Access-Control-Allow-Origin", origin);
    add("Access-Control-Allow-Credentials", "true");
    context.response_fields.add("Access-Control-Expose-Headers", "Retry-After, X-Should-Retry");
    context.response_fields.add("Vary", "Origin");
}

}  // namespace outrider::proxy
