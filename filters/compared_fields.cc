#include "filters/compared_fields.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/http/field_names.h"

namespace outrider::filters {

std::string named_cookies(const Context& context, std::span<const std::string> names) {
    std::string pairs;
    if (names.empty()) return pairs;
    for (const http::FieldRef& field : context.edits.received_fields()) {
        if (field.id != http::FieldId::kCookie || field.dropped) continue;
        for (std::string_view rest = context.request->value(field); !rest.empty();) {
            const std::string_view pair = trim_ows(take_until(rest, ';'));
            const std::string_view name = pair.substr(0, pair.find('='));
            const bool has_value = pair.find_first_not_of('"', name.size() + 1) != std::string_view::npos;
            if (has_value && contains(names, trim_ows(name))) pairs.append(pair).append(";");
        }
    }
    return pairs;
}

std::string sorted_lines(std::vector<std::string> lines) {
    const auto name_of = [](const std::string& line) {
        return std::string_view(line).substr(0, line.find(':'));
    };
    std::stable_sort(lines.begin(), lines.end(),
                     [&](const std::string& a, const std::string& b) { return name_of(a) < name_of(b); });

    std::string text;
    for (const std::string& line : lines)
        text.append(text.empty() ? "" : "\n").append(line);
    return text;
}

bool is_key_field(const config::RouteSettings& route, const http::RequestHead& request,
                  std::string_view name) {
    if (!route.idempotency) return false;
    if (!iequals(name, config::kSecondKeyHeader) || !route.idempotency->reads_second_header())
        return route.idempotency->key_in_field(name);
    return std::ranges::none_of(request.all(), [&](const http::FieldRef& field) {
        return route.idempotency->key_in_field(request.name(field)) && !request.value(field).empty();
    });
}

bool is_compared(const Context& context, const http::FieldRef& field, FieldKind kind) {
    const std::string_view name = context.request->name(field);
    if (field.dropped || field_kind(name) != kind) return false;
    if (iequals(name, "Idempotency-Key") || is_key_field(context, name)) return false;
    if (kind == FieldKind::kAccount && context.idempotency_settings()->ignores(name)) return false;
    // The session header says how up to date a replica's data must be. A retry may carry a newer value.
    if (iequals(name, http::kSessionField)) return false;
    // A member of a leadership group drops untrusted forwarding headers when it forwards to the leader. The
    // original request may reach the leader directly and keep those headers, while its retry goes through a
    // member and loses them. A guarded route therefore does not compare those headers.
    const bool guarded = !context.route->leader_guard.empty();
    return !guarded || context.trusted() || !http::is_forwarding_field(name) || is_passed(context, field);
}

bool is_compared_credential(const Context& context, const http::FieldRef& field) {
    return is_compared(context, field, FieldKind::kCredential);
}

std::optional<std::string_view> compared_credentials(const Context& context, bool with_accounts) {
    std::vector<std::string> lines;
    const std::string cookies = named_cookies(context, context.idempotency_settings()->cookies);
    if (!cookies.empty()) lines.push_back("cookie: " + cookies);
    for (const http::FieldRef& field : context.edits.received_fields()) {
        if (field.id == http::FieldId::kCookie && !cookies.empty()) continue;
        const std::string_view name = context.request->name(field);
        const FieldKind kind = field_kind(name);
        const bool names_caller =
            kind == FieldKind::kCredential || (with_accounts && kind == FieldKind::kAccount);
        if (names_caller && is_compared(context, field, kind)) {
            const std::string_view value = context.request->value(field);
            std::string& line = lines.emplace_back(to_lower(name).append(": "));
            if (iequals(name, kClientCertHeader)) {
                line += without_workload_hashes(value);
            } else {
                line += value;
            }
        }
    }
    if (context.pin_id != 0) lines.push_back("connection: " + std::to_string(context.pin_id));

    if (lines.empty()) return {};
    return context.arena->copy(sorted_lines(std::move(lines)));
}

std::string compared_field_names(const Context& context) {
    constexpr std::size_t kBytesMax = 256;
    std::string names = "host";
    if (!contains(context.idempotency_settings()->scope,
                  config::Selector{config::Selector::Kind::kCredentials}))
        return names;
    for (const http::FieldRef& field : context.edits.received_fields()) {
        if (!is_compared_credential(context, field) && !is_compared(context, field, FieldKind::kAccount))
            continue;
        const std::string_view name = context.request->name(field);
        if (names.size() + name.size() > kBytesMax) return names + ", and others";
        names.append(", ").append(to_lower(name));
    }
    return names;
}

}  // namespace outrider::filters
