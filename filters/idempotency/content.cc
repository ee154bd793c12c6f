#include "filters/idempotency/content.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "config/text/credentials.h"
#include "filters/claimed_address.h"
#include "filters/compared_fields.h"
#include "filters/field_kinds.h"
#include "filters/selector.h"

namespace outrider::filters {
namespace {

// Returns false for the well-known headers that concern only one hop, or that are compared separately.
bool may_be_content(const Context& context, const http::FieldRef& field) {
    using enum http::FieldId;
    if (field.id == kXForwardedHost || field.id == kXForwardedProto) return is_passed(context, field);
    return field.id == kOther || field.id == kAccept || field.id == kDate || field.id == kOutrider;
}

bool application_gets(const Context& context, const http::FieldRef& field) {
    const std::string_view name = context.request->name(field);
    if (field.id == http::FieldId::kOutrider || sets_or_removes(context.route->request_headers, name))
        return false;
    return !http::is_forwarding_field(name) || context.listener->trust_forwarded || is_passed(context, field);
}

bool is_ignored_header(const Context& context, std::string_view name) {
    return context.idempotency_settings() && context.idempotency_settings()->ignores(name);
}

}  // namespace

std::optional<std::string> end_user_of(const Context& context, const config::IdempotencySettings& keys) {
    std::string end_user = named_cookies(context, keys.cookies);
    if (end_user.empty() && !keys.cookies.empty()) return std::nullopt;

    const Arena::Scratch scratch(*context.arena);
    for (const config::Selector& entry : keys.scope) {
        if (!config::can_name_end_user(entry)) continue;
        const std::string_view value = select_scope(entry, context).value_or("");
        if (value.empty()) return std::nullopt;
        end_user.append("\n").append(value);
    }
    if (end_user.empty()) return std::nullopt;
    return end_user;
}

void for_each_content_field(const Context& context, FunctionRef<void(const ContentField&)> visit) {
    const auto visit_address = [&](std::string_view name, std::string_view value) {
        if (!is_ignored_header(context, name))
            visit({.name = name, .value = addresses_in(name, value), .kind = FieldKind::kAddress});
    };
    if (context.from_balancer) {
        visit_address("X-Forwarded-For", client_address(context));
    } else if (context.listener->trust_forwarded) {
        visit_address("X-Forwarded-For", forwarded_for(context).value_or(""));
    }

    for (const http::FieldRef& field : context.edits.received_fields()) {
        if (field.dropped || !may_be_content(context, field)) continue;
        const std::string_view name = context.request->name(field);
        const std::string_view value = context.request->value(field);
        const auto [kind, uses] = classify_field(name);
        if (!uses.back().content) continue;

        const bool counts = application_gets(context, field) && !is_ignored_header(context, name);
        if (!counts && !is_compared_credential(context, field)) continue;

        if (iequals(name, kClientCertHeader)) {
            visit({.name = name, .value = without_workload_hashes(value), .kind = kind});
            continue;
        }
        if (kind != FieldKind::kAddress) {
            visit({.name = name, .value = value, .kind = kind});
            continue;
        }
        if (context.listener->trust_forwarded) visit_address(name, value);
        if (iequals(name, "Forwarded")) visit({.name = name, .value = split_forwarded(value).rest});
    }
}

idempotency::Digest content_digest(const Context& context, std::string_view body) {
    std::vector<std::string> lines;
    for_each_content_field(context, [&](const ContentField& field) {
        lines.push_back(to_lower(field.name).append(": ").append(field.value));
    });

    std::string head(context.caller);
    // Include the scheme. Otherwise, after a redirect from http to https, the https request would look like a
    // duplicate, and would get the same redirect again.
    head.append("\n").append(client_scheme(context)).append("\n").append(sorted_lines(std::move(lines)));
    const Arena::Scratch scratch(*context.arena);
    // The credentials selector adds the cookies, and the identity of a connection that NTLM has
    // authenticated.
    head.append("\n\n").append(compared_credentials(context, /*with_accounts=*/false).value_or(""));

    // The second parameter is normally the request target, but `head` is passed instead. The target need not
    // be hashed here, because delivery_key_of() in idempotency_filter.cc hashes it into the key's digest.
    return idempotency::request_fingerprint("POST", head,
                                            context.request->value_of(http::FieldId::kContentType), body);
}

}  // namespace outrider::filters
