#include "filters/request_key.h"

#include <algorithm>
#include <string>

#include "base/bytes.h"
#include "base/cgi_name.h"

namespace outrider::filters {
namespace {

std::string_view cookie_value(const http::RequestHead& request, std::string_view name) {
    for (const http::FieldRef& f : request.all()) {
        if (f.id != http::FieldId::kCookie) continue;
        std::string_view rest = request.value(f);
        while (!rest.empty()) {
            const std::size_t end = rest.find(';');
            const std::string_view pair = trim_ows(rest.substr(0, end));
            const std::size_t equals = pair.find('=');
            if (equals != std::string_view::npos && pair.substr(0, equals) == name)
                return pair.substr(equals + 1);
            if (end == std::string_view::npos) break;
            rest.remove_prefix(end + 1);
        }
    }
    return {};
}

// `number`: 1 is the first.
std::string_view segment(std::string_view path, std::uint32_t number) {
    while (!path.empty()) {
        path.remove_prefix(1);  // '/'
        const std::string_view first = path.substr(0, path.find('/'));
        if (--number == 0) return first;
        path.remove_prefix(first.size());
    }
    return {};
}

// An escape that is not valid stays as it is.
std::string_view decoded(std::string_view text, Arena& arena) {
    if (text.find('%') == std::string_view::npos) return text;
    const std::optional<std::string> plain = percent_decoded(text);
    return plain ? arena.copy(*plain) : text;
}

}  // namespace

std::string_view request_key(const config::HashKey& key, const Context& context) {
    const http::RequestHead& request = *context.request;
    Arena& arena = *context.arena;
    switch (key.kind) {
        case config::HashKey::Kind::kHeader:
            return request.value_of(key.name);
        case config::HashKey::Kind::kQuery: {
            const std::string_view value = http::query_value(request.query(), key.name).value_or("");
            if (value.find('+') == std::string_view::npos) return decoded(value, arena);
            std::string text(value);
            std::replace(text.begin(), text.end(), '+', ' ');
            return decoded(arena.copy(text), arena);
        }
        case config::HashKey::Kind::kCookie:
            return cookie_value(request, key.name);
        case config::HashKey::Kind::kPath:
            return request.path();
        case config::HashKey::Kind::kSegment:
            return decoded(segment(request.path(), key.segment), arena);
        case config::HashKey::Kind::kCaller:
            return context.caller;
        case config::HashKey::Kind::kSource:
            break;
    }
    return context.peer_ip;
}

bool key_is_ambiguous(const config::HashKey& key, const Context& context) {
    const http::RequestHead& request = *context.request;
    unsigned exact = 0;
    unsigned alike = 0;
    if (key.kind == config::HashKey::Kind::kHeader) {
        for (const http::FieldRef& f : request.all()) {
            if (equal_to_cgi(request.name(f), key.name))
                ++(iequals(request.name(f), key.name) ? exact : alike);
        }
    } else if (key.kind == config::HashKey::Kind::kQuery) {
        http::for_each_parameter(request.query(), [&](std::string_view name, auto) {
            if (decoded(name, *context.arena) == key.name) ++(name == key.name ? exact : alike);
            return true;
        });
    }
    return exact > 1 || alike > 0;
}

}  // namespace outrider::filters
