#include "filters/collapse/collapse_policy.h"

#include <algorithm>
#include <array>

#include "base/bytes.h"
#include "base/cgi_name.h"

namespace outrider::policy {
namespace {

bool names(std::span<const std::string> vary, std::string_view name) {
    return std::any_of(vary.begin(), vary.end(), [name](const std::string& v) { return iequals(v, name); });
}

bool is_one_of(std::string_view name, std::span<const std::string_view> list) {
    return std::any_of(list.begin(), list.end(), [name](std::string_view n) { return iequals(n, name); });
}

// A directive's name, without its argument.
std::string_view directive_name(std::string_view directive) {
    return trim_ows(directive.substr(0, directive.find('=')));
}

bool forbids_sharing(const FieldView& field) {
    if (iequals(field.name, "Pragma")) {
        bool own = false;
        for_each_list_element(field.value, [&](std::string_view d) { own |= iequals(d, "no-cache"); });
        return own;
    }
    if (!iequals(field.name, "Cache-Control")) return false;
    bool own = false;
    for_each_list_element(field.value, [&](std::string_view directive) {
        const std::string_view name = trim_ows(take_until(directive, '='));
        own |= iequals(name, "no-cache") || iequals(name, "no-store");
        if (!iequals(name, "max-age")) return;
        const std::string_view age = trim_ows(directive);
        own |= age.find_first_not_of("0\"") == std::string_view::npos;
    });
    return own;
}

constexpr std::array<std::string_view, 4> kNever = {"Range", "If-Range", "Expect", "Upgrade"};
constexpr std::array<std::string_view, 4> kValidators = {"If-Match", "If-None-Match", "If-Modified-Since",
                                                         "If-Unmodified-Since"};

// An application behind CGI or WSGI reads X_Tenant as X-Tenant; other applications do not.
bool is_cgi_alias(std::string_view name, std::span<const std::string> vary) {
    return std::any_of(vary.begin(), vary.end(),
                       [name](const std::string& v) { return equal_to_cgi(v, name) && !iequals(v, name); });
}

bool excludes_request(const FieldView& field, std::span<const std::string> vary) {
    if (is_one_of(field.name, kNever)) return true;
    if ((field.credential || is_one_of(field.name, kValidators)) && !names(vary, field.name)) return true;
    return is_cgi_alias(field.name, vary) || forbids_sharing(field);
}

// Prefixes each part with its length, so that no two different lists of parts make the same key.
void add_part(std::string& key, std::string_view part) {
    key.append(std::to_string(part.size())).push_back(':');
    key.append(part);
}

bool status_is_shared(int status, std::span<const std::string> vary) {
    switch (status) {
        case 206:
        case 401:
        case 407:
        case 421:
            return false;
        case 304:
        case 412:
            return std::any_of(kValidators.begin(), kValidators.end(),
                               [vary](std::string_view name) { return names(vary, name); });
        default:
            return status >= 200;
    }
}

}  // namespace

std::optional<std::string> collapse_key(const CollapseRequest& request, std::span<const std::string> vary,
                                        std::size_t key_bytes_max) {
    if (request.method != "GET" && request.method != "HEAD") return std::nullopt;
    if (request.has_body) return std::nullopt;
    std::size_t bytes = request.host.size() + request.target.size();
    for (const FieldView& field : request.fields) {
        if (excludes_request(field, vary)) return std::nullopt;
        if (names(vary, field.name)) bytes += field.value.size();
    }
    if (bytes > key_bytes_max) return std::nullopt;  // before it is built
    std::string key;
    add_part(key, request.method);
    add_part(key, to_lower(request.scheme));
    add_part(key, to_lower(request.host));
    add_part(key, request.target);
    for (const std::string& name : vary) {
        std::string lines;
        for (const FieldView& field : request.fields) {
            if (iequals(field.name, name)) add_part(lines, trim_ows(field.value));
        }
        add_part(key, lines);
    }
    if (key.size() > key_bytes_max) return std::nullopt;
    return key;
}

NotShared why_not_shared(const CollapseResponse& response, std::span<const std::string> vary) {
    if (!status_is_shared(response.status, vary)) return NotShared::kStatus;
    NotShared why = NotShared::kNone;
    for (const FieldView& field : response.fields) {
        if (iequals(field.name, "Set-Cookie")) return NotShared::kSetCookie;
        if (iequals(field.name, "Cache-Control")) {
            for_each_list_element(field.value, [&](std::string_view directive) {
                constexpr std::array<std::string_view, 3> kOwn = {"private", "no-store", "no-cache"};
                if (is_one_of(directive_name(directive), kOwn)) why = NotShared::kCacheControl;
            });
        } else if (iequals(field.name, "Vary")) {
            for_each_list_element(field.value, [&](std::string_view name) {
                if (!names(vary, name)) why = NotShared::kVary;  // "*" is no field's name
            });
        }
        if (why != NotShared::kNone) return why;
    }
    return why;
}

}  // namespace outrider::policy
