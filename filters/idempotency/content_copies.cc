#include "filters/idempotency/content_copies.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/contains.h"
#include "config/text/credentials.h"
#include "filters/claimed_address.h"
#include "filters/compared_fields.h"
#include "filters/idempotency/content.h"
#include "filters/selector.h"

namespace outrider::filters {
namespace {

idempotency::Digest address_digest(const Context& context, const IdempotencyKey& key) {
    return idempotency::key_digest({}, key.digest.raw(), claimed_address(context));
}

std::optional<std::string> end_user_on_any_path(const Context& context,
                                                const config::IdempotencySettings& keys) {
    for (const std::string& name : keys.cookies) {
        std::string pair = named_cookies(context, {&name, 1});
        if (!pair.empty()) return pair;
    }
    if (!keys.cookies.empty()) return std::nullopt;

    const Arena::Scratch scratch(*context.arena);
    std::string values;
    for (const config::Selector& entry : keys.scope) {
        if (config::is_personal(entry)) values += select_scope(entry, context).value_or("");
    }
    if (values.empty()) return end_user_of(context, keys);
    return values;
}

}  // namespace

std::optional<idempotency::Digest> end_user_digest(const Context& context,
                                                   const config::IdempotencySettings& keys,
                                                   std::string_view key_namespace) {
    const std::optional<std::string> end_user = end_user_on_any_path(context, keys);
    if (!end_user) return std::nullopt;
    // Never change this name: it is hashed into the stored ID of each user.
    const idempotency::ScopeValue scope{.name = "person", .value = *end_user};
    return idempotency::key_digest({&scope, 1}, key_namespace, {});
}

// RFC 6265 section 5.2: the pair ends at the first semicolon, and whitespace around its parts is ignored.
bool changes_cookie(const Context& context, std::span<const std::string> names,
                    const http::ResponseHead& head) {
    return std::ranges::any_of(head.all(), [&](const http::FieldRef& field) {
        if (field.dropped || !iequals(head.name(field), "Set-Cookie")) return false;
        std::string_view pair = head.value(field).substr(0, head.value(field).find(';'));
        const std::string name(trim_ows(take_until(pair, '=')));
        if (!contains(names, name)) return false;
        return named_cookies(context, {&name, 1}) != name + "=" + std::string(trim_ows(pair)) + ";";
    });
}

idempotency::Recipient recipient_of(const Context& context, bool client_left) {
    return {.address = address_digest(context, *context.key), .left = client_left};
}

bool is_recipient(const Context& context, const idempotency::Recipient& recipient, bool waited) {
    if (!recipient.left && !waited) return false;
    const auto is_for = [&](const IdempotencyKey& key) {
        return recipient.address == address_digest(context, key);
    };
    return is_for(*context.key) || (context.key->previous != nullptr && is_for(*context.key->previous));
}

}  // namespace outrider::filters
