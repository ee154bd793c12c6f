#include "filters/request_identity.h"

#include "base/bytes.h"

namespace outrider::filters {
namespace {

std::string_view client_host(const Context& context) {
    const std::string_view authority = context.request->authority();
    std::string host = to_lower(authority);
    for (const http::FieldRef& field : context.request->all()) {
        if (field.dropped || field.id != http::FieldId::kXForwardedHost) continue;
        if (!context.trusted() && !is_passed(context, field)) continue;

        const std::string_view forwarded = context.request->value(field);
        if (!iequals(forwarded, authority)) host.append(", ").append(to_lower(forwarded));
    }
    return context.arena->copy(host);
}

}  // namespace

std::string RequestIdentity::text() const {
    std::string out;
    for (const std::string_view member : {host, caller, range_key, partition_key})
        out.append(std::to_string(member.size())).append(":").append(member);
    return out;
}

RequestIdentity identity_of(const Context& context) {
    return {.host = client_host(context),
            .caller = context.caller,
            .range_key = context.ranges_field,
            .partition_key = context.partition_field};
}

}  // namespace outrider::filters
