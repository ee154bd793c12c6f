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
    FilterStatus on_request(Context& c) const override {
        if (c.route->respond) {
            const auto& respond = *c.route->respond;
            return LocalResponse{respond.status, respond.content_type, respond.body, {}};
        }
        if (c.route->redirect) return redirect(c, *c.route->redirect);
        return Continue{};
    }

    // The client means http://example.com by "example.com:80"; https://example.com:80 is another origin.
    static std::string_view without_default_port(std::string_view host) {
        for (const std::string_view port : {":80", ":443"}) {
            if (host.ends_with(port)) return host.substr(0, host.size() - port.size());
        }
        return host;
    }

    static FilterStatus redirect(Context& c, const config::RedirectSettings& r) {
        const http::RequestHead& request = *c.request;
        std::string_view path = request.path();
        if (!r.path.empty()) {
            path = r.path;
        } else if (r.prefix) {
            std::string_view rest = path.substr(prefix_size(c.route->match.path_prefix, path));
            std::string_view prefix = *r.prefix;
            // "/old/" + "x" -> "/new" + "/x"; never "//".
            if (!prefix.empty() && prefix.back() == '/' && !rest.empty() && rest.front() == '/')
                rest.remove_prefix(1);
            const bool slash =
                (prefix.empty() || prefix.back() != '/') && !rest.empty() && rest.front() != '/';
            path = c.arena->join({prefix, slash ? "/" : "", rest});
            if (path.empty()) path = "/";
        }
        const bool query =
            r.keep_query && !request.query().empty() && path.find('?') == std::string_view::npos;
        const std::string_view host = r.host.empty() ? without_default_port(request.authority()) : r.host;
        // A relative reference keeps the client's scheme. It is used when the request has no host (HTTP/1.0),
        // or the redirect changes neither scheme nor host.
        const bool absolute = !host.empty() && (!r.scheme.empty() || !r.host.empty());
        bool slash = false;
        if (!absolute) {
            // "//evil.example/x" names another host (RFC 3986 section 4.2), and browsers read "\" as "/". The
            // client's text after the matched prefix must not cause an open redirect (CWE-601).
            const std::size_t first = std::min(path.find_first_not_of("/\\"), path.size());
            slash = first > 0;
            path.remove_prefix(first);
        }
        const std::string_view location =
            c.arena->join({absolute ? (r.scheme.empty() ? client_scheme(c) : std::string_view(r.scheme)) : "",
                           absolute ? "://" : "", absolute ? host : "", slash ? "/" : "", path,
                           query ? "?" : "", query ? request.query() : ""});
        return LocalResponse{r.status, {}, {}, location};
    }
};

}  // namespace

std::unique_ptr<const Filter> make_route_action() {
    return std::make_unique<RouteAction>();
}

}  // namespace outrider::filters
