#include "filters/request_identity.h"

#include "base/bytes.h"

namespace outrider::filters {
namespace {

std::string_view client_host(const Context& c) {
    const std::string_view authority = c.request->authority();
    std::string host = to_lower(authority);
    for (const http::FieldRef& f : c.request->all()) {
        if (f.dropped || f.id != http::FieldId::kXForwardedHost || !(c.trusted() || is_passed(c, f)))
            continue;
        const std::string_view forwarded = c.request->value(f);
        if (!iequals(forwarded, authority)) host.append(", ").append(to_lower(forwarded));
    }
    return c.arena->copy(host);
}

}  // namespace

std::string RequestIdentity::text() const {
    std::string out;
    for (const std::string_view member : {host, caller, range_key, partition_key})
        out.append(std::to_string(member.size())).append(":").append(member);
    return out;
}

RequestIdentity identity_of(const Context& context) {
    return {client_host(context), context.caller, context.ranges_field, context.partition_field};
}

}  // namespace outrider::filters
