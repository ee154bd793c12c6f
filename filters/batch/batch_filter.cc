// Computes the batch group of a batchable request: requests of one group may share an upstream call. The
// batch layer inspects their bodies and decides when to send a call (proxy/layers/batch_layer.h).
//
// A call is made in one client's name, so requests share a call only when every forwarded field is equal.
// Per-request fields (id, trace, deadline, key) and fields that the call replaces are not compared.
#include <algorithm>
#include <iterator>
#include <string>

#include "base/bytes.h"
#include "base/http/field_names.h"
#include "filters/filter.h"
#include "filters/request_identity.h"

namespace outrider::filters {
namespace {

constexpr std::size_t kGroupBytesMax = 8 * 1024;

bool is_json(std::string_view content_type) {
    const std::string_view type = trim_ows(content_type.substr(0, content_type.find(';')));
    constexpr std::string_view kSuffix = "+json";
    return iequals(type, "application/json") ||
           (type.size() > kSuffix.size() && iequals(type.substr(type.size() - kSuffix.size()), kSuffix));
}

bool is_key_header(const Context& c, std::string_view name) {
    return iequals(name, "Idempotency-Key") ||
           (c.route->idempotency && c.route->idempotency->key_in_field(name));
}

// True for the field that holds the whole key of this route, which the call leaves out. The application may
// need any other key field: a part of a key can name a tenant.
bool is_stored_key(const Context& c, std::string_view name) {
    return c.key && c.route->idempotency->key.size() == 1 && c.route->idempotency->key_in_field(name);
}

// True for a field that describes only one request, or that the call rewrites.
bool is_per_request_field(const Context& c, const http::FieldRef& f) {
    if (is_passed(c, f)) return false;
    switch (f.id) {
        case http::FieldId::kHost:
        case http::FieldId::kContentLength:
        case http::FieldId::kTransferEncoding:
        case http::FieldId::kTrailer:
        case http::FieldId::kExpect:
        case http::FieldId::kXRequestId:
        case http::FieldId::kTraceparent:
        case http::FieldId::kTracestate:
        case http::FieldId::kVia:
            return true;
        case http::FieldId::kContentType:
            return !c.route->batch->keeps_format();
        case http::FieldId::kXForwardedFor:
        case http::FieldId::kXForwardedProto:
            return !c.trusts_address_and_scheme();  // not passed on
        case http::FieldId::kXForwardedHost:
            return !c.trusted();  // not passed on
        case http::FieldId::kOutrider:
            return !c.trusted() || iequals(c.request->name(f), http::kDeadlineField);
        default:
            return iequals(c.request->name(f), "Accept-Encoding") || is_stored_key(c, c.request->name(f));
    }
}

// True for a field that would be wrong for a longer body.
bool describes_body_bytes(std::string_view name) {
    constexpr std::string_view kNames[] = {"Content-Digest", "Content-Encoding", "Content-MD5",
                                           "Content-Range",  "Digest",           "Repr-Digest"};
    return std::any_of(std::begin(kNames), std::end(kNames),
                       [&](std::string_view one) { return iequals(one, name); });
}

bool fits_format(const http::RequestHead& request, const config::BatchSettings& batch) {
    const std::string_view type = request.value_of(http::FieldId::kContentType);
    if (!batch.keeps_format()) return is_json(type) && request.query().empty();
    // A large upload is an ordinary request, without the total timeout of a batch.
    if (request.framing == http::Framing::kLength && request.content_length > batch.max_bytes.value)
        return false;
    // The body decides the rest, because curl labels every body as a form.
    constexpr std::string_view kMultipart = "multipart/";
    return !iequals(type.substr(0, kMultipart.size()), kMultipart);
}

bool is_batchable(const Context& c) {
    if (c.pin_id != 0 || c.grpc) return false;  // a pin authenticates its connection
    // The slash route's keys may have a fence, which no batch can carry.
    if (c.slash_route != nullptr) return false;
    const http::RequestHead& request = *c.request;
    if (request.method != http::Method::kPost || request.upgrade) return false;
    if (request.framing == http::Framing::kNone || !fits_format(request, *c.route->batch)) return false;
    for (const http::FieldRef& f : request.all()) {
        const std::string_view name = request.name(f);
        if (describes_body_bytes(name) || (is_key_header(c, name) && !is_stored_key(c, name))) return false;
    }
    return true;
}

class Batch final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override { return route.batch.has_value(); }
    FilterStatus on_request(Context& c) const override {
        if (!c.route->batch || !is_batchable(c)) return Continue{};
        std::string group = identity_of(c).text();
        const auto add = [&group](std::string_view part) {
            group.append(std::to_string(part.size())).append(":").append(part);
        };
        add(c.request->path_and_query());
        add(client_scheme(c));
        for (const http::FieldRef& f : c.request->all()) {
            if (f.dropped || is_per_request_field(c, f)) continue;
            add(to_lower(c.request->name(f)));
            add(c.request->value(f));
            if (group.size() > kGroupBytesMax) return Continue{};
        }
        c.batch_group = c.arena->copy(group);
        return Continue{};
    }
};

}  // namespace

std::unique_ptr<const Filter> make_batch() {
    return std::make_unique<Batch>();
}

}  // namespace outrider::filters
