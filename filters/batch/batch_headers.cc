#include "filters/batch/batch_headers.h"

#include <algorithm>
#include <iterator>

#include <xxhash.h>

#include "base/bytes.h"
#include "config/text/credentials.h"
#include "filters/compared_fields.h"
#include "filters/field_kinds.h"

namespace outrider::filters {
namespace {

bool has_part(std::string_view name, std::string_view part) {
    const auto matches = [](char c, char lower) { return ascii_lower(c) == lower; };
    return std::search(name.begin(), name.end(), part.begin(), part.end(), matches) != name.end();
}

// Returns true for a header whose value may vary, but depends only on the server and on what all requests of
// a call have in common.
bool describes_server(std::string_view name) {
    constexpr std::string_view kNames[] = {"Allow",       "Cache-Control", "Content-Type",    "Date",
                                           "Retry-After", "Vary",          "WWW-Authenticate"};
    constexpr std::string_view kCors = "Access-Control-";
    return std::ranges::any_of(kNames, [&](std::string_view known) { return iequals(name, known); }) ||
           iequals(name.substr(0, kCors.size()), kCors) || has_part(name, "ratelimit") ||
           has_part(name, "rate-limit");
}

bool is_credential(FieldKind kind) {
    return kind == FieldKind::kCredential || kind == FieldKind::kVaryingCredential;
}

// Returns true for a response header that looks like a cookie or a login token.
bool holds_session(std::string_view name, std::string_view value) {
    if (!is_credential(field_kind(name)) || !config::carries_credentials(name)) return false;
    // Model servers report how many tokens they have processed.
    const bool is_count = (has_part(name, "tokens") || has_part(name, "token-count")) &&
                          std::ranges::all_of(value, ascii_digit);
    return !is_count && !describes_server(name) && !has_part(name, "signature");
}

// A cookie does not count as a credential here, because visitors who have not logged in often have equal
// cookies, such as consent=yes.
bool is_anonymous(const Context& context) {
    const http::RequestHead& request = *context.request;
    const auto names_caller = [&](const http::FieldRef& field) {
        const std::string_view name = request.name(field);
        return !field.dropped && field.id != http::FieldId::kOutrider &&
               field_kind(name) == FieldKind::kCredential && !iequals(name, "Cookie") &&
               !is_address_field(name) && !is_key_field(context, name);
    };
    return context.caller.empty() && std::ranges::none_of(request.all(), names_caller);
}

// Nobody logs in on a safe route or by sending rows, so a cookie there is usually that of a load balancer.
// With an envelope, the service gives each client its own headers.
bool can_lose_sessions(const config::RouteSettings& route) {
    return !route.safe && !route.batch->envelope && !route.batch->keeps_format();
}

std::uint64_t line_hash(std::string_view name, std::string_view value) {
    std::uint64_t seed = 0;
    for (const char c : name)
        seed = seed * 131 + static_cast<unsigned char>(ascii_lower(c));
    return XXH3_64bits_withSeed(value.data(), value.size(), seed);
}

template <typename Wanted>
BatchFields fields_where(const http::ResponseHead& head, Wanted wanted) {
    BatchFields fields;
    for (const http::FieldRef& field : head.all()) {
        if (field.dropped || field.id == http::FieldId::kTransferEncoding) continue;
        if (wanted(head.name(field), head.value(field)))
            fields.emplace_back(head.name(field), head.value(field));
    }
    return fields;
}

}  // namespace

bool is_address_field(std::string_view name) {
    return http::is_client_address_field(name) || iequals(name, "X-Forwarded-For") ||
           iequals(name, "Forwarded");
}

void append_addresses(std::string& out, const Context& context) {
    // A header cannot contain a line break, so the text is unambiguous.
    const auto append = [&out](std::string_view name, std::string_view value) {
        if (!is_address_field(name)) return;
        const auto name_begin = static_cast<std::ptrdiff_t>(out.size());
        out.append(name);
        std::transform(out.begin() + name_begin, out.end(), out.begin() + name_begin,
                       [](char c) { return ascii_lower(c); });
        out.append(":").append(value).push_back('\n');
    };
    for (const http::FieldRef& field : context.request->all())
        if (!field.dropped) append(context.request->name(field), context.request->value(field));
    for (const http::Field& field : context.edits.added.all())
        append(field.name, field.value);
    out.push_back('\n');
}

BatchFields fields_for_only_client(const http::ResponseHead& head) {
    return fields_where(head, [](std::string_view name, std::string_view) {
        return is_for_every_client(name) || iequals(name, "Set-Cookie");
    });
}

// A session is withheld even if it has never varied, because all earlier responses may have gone to its
// owner.
BatchFields fields_for_all_clients(const http::ResponseHead& head, const ResponseHistory& history) {
    return fields_where(head, [&](std::string_view name, std::string_view value) {
        return describes_server(name) || (history.headers.contains(line_hash(name, value)) &&
                                          is_for_every_client(name) && !holds_session(name, value));
    });
}

std::vector<std::uint64_t> line_hashes(const http::ResponseHead& head) {
    std::vector<std::uint64_t> hashes;
    hashes.reserve(head.all().size());
    for (const http::FieldRef& field : head.all())
        if (!field.dropped) hashes.push_back(line_hash(head.name(field), head.value(field)));
    return hashes;
}

bool gives_session(const http::ResponseHead& head, const Context& context) {
    const auto is_session = [&](const http::FieldRef& field) {
        return !field.dropped && holds_session(head.name(field), head.value(field));
    };
    return can_lose_sessions(*context.route) && std::ranges::any_of(head.all(), is_session) &&
           is_anonymous(context);
}

bool may_get_session(const Context& context, const ResponseHistory& history) {
    return history.gives_sessions && is_anonymous(context);
}

}  // namespace outrider::filters
