#include "filters/selector.h"

#include <algorithm>
#include <string>

#include "base/bytes.h"
#include "base/cgi_name.h"
#include "base/http/field_names.h"
#include "base/url_path.h"
#include "filters/compared_fields.h"
#include "filters/field_kinds.h"

namespace outrider::filters {
namespace {

using Kind = config::Selector::Kind;
using Value = std::optional<std::string_view>;

enum class Lines : std::uint8_t { kFirst, kJoined };

Value received_field(const Context& context, std::string_view name, Lines lines) {
    Value first;
    std::string further;
    for (const http::FieldRef& field : context.edits.received_fields()) {
        if (field.dropped || !iequals(context.request->name(field), name)) continue;
        const std::string_view line = context.request->value(field);
        if (lines == Lines::kFirst) return line;
        if (first) {
            further.append(", ").append(line);
        } else {
            first = line;
        }
    }
    return first && !further.empty() ? context.arena->join({*first, further}) : first;
}

// Returns whether selectors must ignore the received header of this name. Context::from_member is
// deliberately not checked: a member of a leadership group may forward a request to its leader, and a
// selector must then return the same value at both sidecars.
bool is_untrusted(const Context& context, std::string_view name) {
    if (context.listener->trust_forwarded) return false;
    const http::FieldId id = http::field_id(name);
    if (id == http::FieldId::kXForwardedFor && context.from_balancer) return false;
    return http::is_forwarding_field(name) || id == http::FieldId::kOutrider ||
           id == http::FieldId::kXRequestId || id == http::FieldId::kTraceparent ||
           id == http::FieldId::kTracestate;
}

// Returns a substitute for an untrusted header: the value that the listener determined itself, or nullopt. A
// request ID or trace ID that the listener generated is never used as a substitute. Such an ID differs for
// every request, so each request would get its own rate limit bucket, and a retry would not find its
// idempotency key.
Value verified_field(const Context& context, std::string_view name) {
    if (iequals(name, "X-Forwarded-For") || http::is_client_address_field(name)) return context.peer_ip;
    if (iequals(name, "X-Forwarded-Host")) return context.request->authority();
    if (iequals(name, "X-Forwarded-Proto")) return client_scheme(context);
    return std::nullopt;
}

// Returns the address of a trusted load balancer's client. Each load balancer appends its peer's address to
// X-Forwarded-For. The last entry outside the trusted networks is therefore the client, and all entries
// before it may be forged.
Value client_of_balancer(const Context& context) {
    std::string_view list = forwarded_for(context).value_or("");
    std::string_view client = context.peer_ip;
    while (!list.empty() && config::any_contains(context.listener->trusted_networks, client)) {
        const std::size_t comma = list.rfind(',');
        client = trim_ows(list.substr(comma + 1));
        list = comma == std::string_view::npos ? "" : list.substr(0, comma);
    }
    return client;
}

Value field_value(const Context& context, std::string_view name, Lines lines) {
    if (is_untrusted(context, name)) return verified_field(context, name);
    switch (http::field_id(name)) {
        case http::FieldId::kHost:
            // RFC 9112 section 3.2.2: the authority of an absolute-form target replaces Host.
            return context.request->absolute_form ? context.request->authority()
                                                  : received_field(context, name, lines);
        case http::FieldId::kXForwardedFor:
            return context.from_balancer ? client_of_balancer(context) : forwarded_for(context);
        case http::FieldId::kXRequestId:
            // The listener replaces a malformed id, even from a trusted peer.
            if (received_field(context, name, Lines::kFirst) != context.request_id) return std::nullopt;
            return received_field(context, name, lines);
        default:
            return received_field(context, name, lines);
    }
}

Value cookie_value(const Context& context, std::string_view name) {
    for (const http::FieldRef& field : context.edits.received_fields()) {
        if (field.id != http::FieldId::kCookie || field.dropped) continue;
        for (std::string_view rest = context.request->value(field); !rest.empty();) {
            const std::string_view pair = trim_ows(take_until(rest, ';'));
            const std::size_t equals = pair.find('=');
            if (equals != std::string_view::npos && pair.substr(0, equals) == name)
                return pair.substr(equals + 1);
        }
    }
    return {};
}

// Returns the path in its normal form, so that all spellings of one path give the same key. The request's own
// path may not be normalized, because most paths are forwarded unchanged.
std::string_view path_for_keys(const Context& context) {
    const std::string_view path =
        context.route_spelling.empty() ? context.request->path() : context.route_spelling;
    if (context.listener->passes_every_path() || is_plain_path(path)) return path;
    const Result<std::string> normal = normal_path(path);
    return normal ? context.arena->copy(*normal) : path;
}

// Decodes the percent escapes. A text with an invalid escape is returned unchanged.
std::string_view decoded(std::string_view text, Arena& arena) {
    if (text.find('%') == std::string_view::npos) return text;
    const std::optional<std::string> plain = percent_decoded(text);
    return plain ? arena.copy(*plain) : text;
}

// Returns the selected value as the client spelled it.
Value verbatim_value(const config::Selector& selector, const Context& context) {
    const http::RequestHead& request = *context.request;
    switch (selector.kind) {
        case Kind::kHeader:
            return field_value(context, selector.name, Lines::kJoined);
        case Kind::kQuery:
            return http::query_value(request.query(), selector.name);
        case Kind::kCookie:
            return cookie_value(context, selector.name);
        case Kind::kPath:
            return path_for_keys(context);
        case Kind::kSegment:
            return path_segment(path_for_keys(context), selector.segment);
        case Kind::kCaller:
            return context.caller;
        case Kind::kCredentials:
            return compared_credentials(context, /*with_accounts=*/true);
        case Kind::kJson:
            return std::nullopt;  // see base/json/body_values.h
        case Kind::kSource:
            break;
    }
    return context.peer_ip;
}

}  // namespace

std::string_view client_address(const Context& context) {
    if (context.from_balancer) return *client_of_balancer(context);
    if (context.listener == nullptr || !context.listener->trust_forwarded) return context.peer_ip;
    const std::string_view list = forwarded_for(context).value_or(context.peer_ip);
    return trim_ows(list.substr(list.rfind(',') + 1));
}

Value forwarded_for(const Context& context) {
    const Value list = received_field(context, "X-Forwarded-For", Lines::kJoined);
    if (!list || !context.from_member) return list;
    const std::size_t comma = list->rfind(',');
    return comma == std::string_view::npos ? Value() : list->substr(0, comma);
}

Value select_scope(const config::Selector& selector, const Context& context) {
    Value value = verbatim_value(selector, context);
    if (selector.kind != Kind::kHeader) return value;
    for (const http::FieldRef& field : context.edits.received_fields()) {
        if (!value && iequals(context.request->name(field), selector.name) && is_passed(context, field))
            value = received_field(context, selector.name, Lines::kJoined);
    }
    if (value && iequals(selector.name, kClientCertHeader))
        return context.arena->copy(without_workload_hashes(*value));
    return value;
}

std::string_view select_key(const config::Selector& selector, const Context& context) {
    if (selector.kind == Kind::kHeader)
        return field_value(context, selector.name, Lines::kFirst).value_or("");

    Arena& arena = *context.arena;
    std::string_view value = verbatim_value(selector, context).value_or("");
    if (selector.kind == Kind::kQuery && value.find('+') != std::string_view::npos) {
        std::string spaced(value);
        std::replace(spaced.begin(), spaced.end(), '+', ' ');
        value = arena.copy(spaced);
    }
    return selector.kind == Kind::kQuery || selector.kind == Kind::kSegment ? decoded(value, arena) : value;
}

bool key_is_ambiguous(const config::Selector& selector, const Context& context) {
    const http::RequestHead& request = *context.request;
    unsigned occurrences = 0;
    bool has_other_spelling = false;
    if (selector.kind == Kind::kHeader && !is_untrusted(context, selector.name)) {
        for (const http::FieldRef& field : request.all()) {
            if (!equal_to_cgi(request.name(field), selector.name)) continue;
            ++occurrences;
            has_other_spelling |= !iequals(request.name(field), selector.name);
        }
    } else if (selector.kind == Kind::kQuery) {
        http::for_each_parameter(request.query(), [&](std::string_view name, auto) {
            if (decoded(name, *context.arena) == selector.name) {
                ++occurrences;
                has_other_spelling |= name != selector.name;
            }
            return true;
        });
    }
    return occurrences > 1 || has_other_spelling;
}

}  // namespace outrider::filters
