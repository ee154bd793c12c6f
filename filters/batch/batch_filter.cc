// Computes the batch group of a batchable request: requests of one group may share an upstream call. The
// batch layer inspects their bodies and decides when to send a call (proxy/batch/batch_layer.h).
//
// A batched call carries the headers of just one of its requests, so requests share a call only if all their
// forwarded headers are equal. Two kinds of headers are not compared: per-request headers (ID, trace,
// deadline, idempotency key), and headers that the batched call replaces. Later filters write the client's
// address, so the batch layer compares it (append_addresses() in batch_headers.h).
#include <algorithm>
#include <iterator>
#include <string>

#include "base/bytes.h"
#include "base/http/field_names.h"
#include "filters/batch/batch_headers.h"
#include "filters/batch/batch_request.h"
#include "filters/compared_fields.h"
#include "filters/field_kinds.h"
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

bool is_key_header(const Context& context, std::string_view name) {
    return iequals(name, "Idempotency-Key") || is_key_field(context, name);
}

// Returns true if this route stores idempotency keys, and the header holds the whole key. Outrider handles
// such a key itself, so a batched call may omit the header. Any other key header must reach the service. For
// example, a header that holds only one part of the key may identify a tenant.
bool is_stored_key(const Context& context, std::string_view name) {
    return context.key && context.route->idempotency->key.size() == 1 && is_key_field(context, name);
}

// Returns true for a header that describes only one request, or that the call rewrites.
bool is_per_request_field(const Context& context, const http::FieldRef& field) {
    if (is_passed(context, field)) return false;
    switch (field.id) {
        case http::FieldId::kHost:
        case http::FieldId::kContentLength:
        case http::FieldId::kTransferEncoding:
        case http::FieldId::kTrailer:
        case http::FieldId::kExpect:
        case http::FieldId::kVia:
            return true;
        case http::FieldId::kContentType:
            return !context.route->batch->keeps_format();
        case http::FieldId::kXForwardedProto:
            return !context.trusts_address_and_scheme();  // not passed on
        case http::FieldId::kXForwardedHost:
            return !context.trusted();  // not passed on
        case http::FieldId::kOutrider:
            return !context.trusted() || iequals(context.request->name(field), http::kDeadlineField);
        default:
            const std::string_view name = context.request->name(field);
            return iequals(name, "Accept-Encoding") || iequals(name, "Content-Encoding") ||
                   !field_use(name).batches || is_stored_key(context, name);
    }
}

// Returns true for a header that would be wrong once the body is joined with other bodies.
bool describes_body_bytes(std::string_view name) {
    constexpr std::string_view kNames[] = {"Content-Digest", "Content-MD5", "Content-Range", "Digest",
                                           "Repr-Digest"};
    return std::any_of(std::begin(kNames), std::end(kNames),
                       [&](std::string_view one) { return iequals(one, name); });
}

bool fits_format(const http::RequestHead& request, const config::BatchSettings& batch) {
    const std::string_view type = request.value_of(http::FieldId::kContentType);
    if (!batch.keeps_format()) return is_json(type);
    // Accept any type but multipart, because curl labels every body as a form by default. The body itself is
    // checked later.
    constexpr std::string_view kMultipart = "multipart/";
    return !iequals(type.substr(0, kMultipart.size()), kMultipart);
}

bool fits_query(std::string_view target, const config::BatchSettings& batch) {
    take_until(target, '?');
    // For `lines`, a query may select a format whose bodies cannot be joined, such as CSV with a header row.
    if (batch.queries.empty())
        return target.empty() || (batch.keeps_format() && batch.format != BatchFormat::kLines);
    return std::ranges::any_of(batch.queries,
                               [&](const std::string& one) { return same_query(one, target); });
}

// Sets context.batch_group and returns kShared, or returns why the request cannot be batched.
BatchOutcome set_batch_group(Context& context) {
    const http::RequestHead& request = *context.request;
    const config::BatchSettings& batch = *context.route->batch;
    // NTLM and Negotiate authenticate a connection instead of a request. A request that uses such a login has
    // a pin_id, and cannot share a call.
    if (context.pin_id != 0 || context.grpc || request.method != http::Method::kPost || request.upgrade ||
        request.framing == http::Framing::kNone || !fits_format(request, batch))
        return BatchOutcome::kRequest;
    if (context.key && !context.route->batches_keys()) return BatchOutcome::kKey;
    const std::string target = without_parameters(request.path_and_query(), batch.ignore_query);
    if (!fits_query(target, batch)) return BatchOutcome::kQuery;

    std::string group = identity_of(context).text();
    const auto add = [&group](std::string_view name, std::string_view value) {
        for (const std::string_view part : {name, value})
            group.append(std::to_string(part.size())).append(":").append(part);
    };
    add(client_scheme(context), target);

    int codings = 0;
    for (const http::FieldRef& field : request.all()) {
        const std::string_view name = request.name(field);
        if (is_key_header(context, name) && !is_stored_key(context, name)) return BatchOutcome::kKey;
        if (describes_body_bytes(name)) return BatchOutcome::kEncoding;
        if (iequals(name, "Content-Encoding")) {
            ++codings;
            if (codings > 1 || !can_inflate(request.value(field))) return BatchOutcome::kEncoding;
        }

        if (field.dropped || is_address_field(name) || is_per_request_field(context, field)) continue;
        if (iequals(name, "Baggage")) {
            // Ignore Sentry's entries, which only describe the trace. Compare all other entries, because they
            // may name a tenant.
            for_each_list_element(request.value(field), [&](std::string_view member) {
                if (!member.starts_with("sentry-")) add("baggage", member);
            });
        } else {
            add(to_lower(name), request.value(field));
        }
    }

    if (group.size() > kGroupBytesMax) return BatchOutcome::kTooLarge;
    context.batch_group = context.arena->copy(group);
    return BatchOutcome::kShared;
}

class Batch final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override { return route.batch.has_value(); }

    FilterStatus on_request(Context& context) const override {
        if (context.route->batch) context.why_unbatched = set_batch_group(context);
        return Continue{};
    }
};

}  // namespace

std::unique_ptr<const Filter> make_batch() {
    return std::make_unique<Batch>();
}

}  // namespace outrider::filters
