// Rewrites the path and the Host that the upstream sees.
#include <algorithm>

#include "base/path_pattern.h"
#include "filters/filter.h"

namespace outrider::filters {
namespace {

class Rewrite final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override {
        return !route.rewrite.host.empty() || route.rewrite.prefix;
    }

    FilterStatus on_request(Context& context) const override {
        const auto& rewrite = context.route->rewrite;
        if (!rewrite.host.empty()) context.authority = rewrite.host;
        if (rewrite.prefix && context.target != "*") {
            // Replace the path segments that the route's prefix matched with the new prefix. A slash
            // separates the new prefix from the rest of the path. For example, rewriting "/old" to either
            // "/new" or "/new/" turns "/old/x" into "/new/x".
            const std::string_view path = context.target.substr(0, context.target.find('?'));
            std::string_view rest =
                context.target.substr(prefix_size(context.route->match.path_prefix, path));
            std::string_view prefix = *rewrite.prefix;
            while (!prefix.empty() && prefix.back() == '/')
                prefix.remove_suffix(1);

            if (prefix.empty() && !rest.empty() && (rest.front() == '/' || rest.front() == '\\')) {
                // "/old//x" must not become "//x", a reference that names a host (RFC 3986 section 4.2). An
                // application that redirects to its own path would send the client to that host.
                rest.remove_prefix(std::min(rest.find_first_not_of("/\\"), rest.size()));
                context.target = context.arena->join({"/", rest});
                return Continue{};
            }

            const bool needs_slash =
                rest.empty() || rest.front() == '?' ? prefix.empty() : rest.front() != '/';
            context.target = context.arena->join({prefix, needs_slash ? "/" : "", rest});
        }
        return Continue{};
    }
};

}  // namespace

std::unique_ptr<const Filter> make_rewrite() {
    return std::make_unique<Rewrite>();
}

}  // namespace outrider::filters
