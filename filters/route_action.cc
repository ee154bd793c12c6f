// Serves routes without an upstream: direct responses and redirects.
#include <algorithm>

#include "base/path_pattern.h"
#include "filters/filter.h"

namespace outrider::filters {
namespace {

class RouteAction final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override {
        return route.respond || route.redirect;
    }

    FilterStatus on_request(Context& context) const override {
        if (context.route->respond) {
            const auto& respond = *context.route->respond;
            return LocalResponse{
                .status = respond.status, .content_type = respond.content_type, .body = respond.body};
        }
        if (context.route->redirect) return redirect(context, *context.route->redirect);
        return Continue{};
    }

    // Removes a default port, which is right only for its own scheme. For example, a redirect from
    // "example.com:80" to https must not keep port 80.
    static std::string_view without_default_port(std::string_view host) {
        for (const std::string_view port : {":80", ":443"}) {
            if (host.ends_with(port)) return host.substr(0, host.size() - port.size());
        }
        return host;
    }

    static FilterStatus redirect(Context& context, const config::RedirectSettings& settings) {
        const http::RequestHead& request = *context.request;
        std::string_view path = request.path();
        if (!settings.path.empty()) {
            path = settings.path;
        } else if (settings.prefix) {
            std::string_view rest = path.substr(prefix_size(context.route->match.path_prefix, path));
            std::string_view prefix = *settings.prefix;
            // Exactly one slash joins the new prefix and the rest of the path.
            if (!prefix.empty() && prefix.back() == '/' && !rest.empty() && rest.front() == '/')
                rest.remove_prefix(1);
            const bool needs_slash =
                (prefix.empty() || prefix.back() != '/') && !rest.empty() && rest.front() != '/';
            path = context.arena->join({prefix, needs_slash ? "/" : "", rest});
            if (path.empty()) path = "/";
        }

        const bool query =
            settings.keep_query && !request.query().empty() && path.find('?') == std::string_view::npos;
        const std::string_view host =
            settings.host.empty() ? without_default_port(request.authority()) : settings.host;
        // A relative reference keeps the client's scheme. It is used when the request has no host (HTTP/1.0),
        // or the redirect changes neither scheme nor host.
        const bool absolute = !host.empty() && (!settings.scheme.empty() || !settings.host.empty());
        bool needs_slash = false;
        if (!absolute) {
            // Collapse leading slashes and backslashes into one slash. A Location such as "//evil.example/x"
            // names another host (RFC 3986 section 4.2), and browsers read "\" as "/". The client controls
            // the path after the matched prefix, and could otherwise cause an open redirect (CWE-601).
            const std::size_t first = std::min(path.find_first_not_of("/\\"), path.size());
            needs_slash = first > 0;
            path.remove_prefix(first);
        }

        std::string_view scheme = "";
        if (absolute)
            scheme = settings.scheme.empty() ? client_scheme(context) : std::string_view(settings.scheme);
        const std::string_view location =
            context.arena->join({scheme, absolute ? "://" : "", absolute ? host : "", needs_slash ? "/" : "",
                                 path, query ? "?" : "", query ? request.query() : ""});
        return LocalResponse{.status = settings.status, .location = location};
    }
};

}  // namespace

std::unique_ptr<const Filter> make_route_action() {
    return std::make_unique<RouteAction>();
}

}  // namespace outrider::filters
