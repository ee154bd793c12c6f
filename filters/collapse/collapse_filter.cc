// Computes the collapse key of a request: requests with equal keys are identical and may share an upstream
// call. The collapse layer makes the call (proxy/layers/collapse_layer.h).
//
// A request with an idempotency key is not collapsed, since its response is recorded under its own key. A
// request on a pinned connection (NTLM, Negotiate) is not collapsed, since no field names its user.
#include <vector>

#include "base/http/field_names.h"
#include "config/text/credentials.h"
#include "filters/collapse/collapse_policy.h"
#include "filters/filter.h"
#include "filters/request_identity.h"

namespace outrider::filters {
namespace {

constexpr std::size_t kKeyBytesMax = 8 * 1024;

class Collapse final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override { return route.collapse.has_value(); }
    FilterStatus on_request(Context& c) const override {
        if (!c.route->collapse || c.key || c.pin_id != 0 || !http::is_safe(c.request->method))
            return Continue{};
        std::vector<policy::FieldView> fields;
        fields.reserve(c.request->all().size());
        for (const http::FieldRef& f : c.request->all()) {
            // A call in flight may have begun before the session's last write.
            if (iequals(c.request->name(f), http::kSessionField)) return Continue{};
            // The application does not see a dropped field, so no response depends on it.
            if (f.dropped) continue;
            const std::string_view name = c.request->name(f);
            fields.push_back({name, c.request->value(f), config::identifies_caller(name)});
        }
        const RequestIdentity identity = identity_of(c);
        policy::CollapseRequest request;
        request.method = c.request->method_text();
        request.scheme = client_scheme(c);
        request.host = identity.host;
        request.target = c.request->path_and_query();
        request.has_body = c.request->framing != http::Framing::kNone || c.request->upgrade;
        request.fields = fields;
        const auto key = policy::collapse_key(request, c.route->collapse->vary, kKeyBytesMax);
        const std::string passed = passed_fields(c);
        if (!key || key->size() + passed.size() > kKeyBytesMax) return Continue{};
        c.collapse_key = c.arena->join({identity.text(), *key, passed});
        return Continue{};
    }
};

}  // namespace

std::unique_ptr<const Filter> make_collapse() {
    return std::make_unique<Collapse>();
}

}  // namespace outrider::filters
