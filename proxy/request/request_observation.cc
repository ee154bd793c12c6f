// Describes a request for `observe_duplicates` (proxy/telemetry/duplicates.h). Requests are compared as in
// content-based deduplication, where identical requests from the same user are duplicates
// (docs/duplicates.md).
#include <algorithm>
#include <vector>

#include "base/bytes.h"
#include "base/http1/parser.h"
#include "config/text/credentials.h"
#include "filters/claimed_address.h"
#include "filters/idempotency/content.h"
#include "filters/idempotency/rules/not_executed.h"
#include "proxy/request/request.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {
namespace {

// Headers in which well-known clients send an idempotency key. Only these names are recognized, because the
// name is copied into suggested config snippets, and a client must not be able to put its own text there.
constexpr std::string_view kKnownKeyHeaders[] = {
    "Idempotency-Key",     "X-Idempotency-Key", "Idempotency-Token",
    "X-Idempotency-Token", "Idempotence-Key",   "X-Idempotence-Key",
    "X-Parse-Request-Id",  "PayPal-Request-Id", "Repeatability-Request-ID"};

std::string_view known_key_header(const http::RequestHead& head) {
    for (const std::string_view name : kKnownKeyHeaders) {
        if (!head.value_of(name).empty()) return name;
    }
    return {};
}

// Returns true for a large body without a key. Hashing it would cost more than forwarding it, because the
// body could not be spliced. A route with content-based deduplication reads the body anyway.
bool is_plain_upload(const Request& request, std::uint64_t body_bytes) {
    if (body_bytes < http::Http1Parser::kSkippableBodyMin) return false;
    const std::optional<config::IdempotencySettings>& keys = request.route->settings->idempotency;
    const bool may_have_key = keys && (keys->content() || !keys->key_is_standard_header() ||
                                       request.head().find(keys->key[0].name) != nullptr);
    return !may_have_key && known_key_header(request.head()).empty();
}

// Hashes a header. The name is mixed in byte by byte, so that it can be lowercased without a copy.
std::uint64_t observed_field_digest(std::uint64_t seed, const filters::ContentField& field) {
    constexpr std::uint64_t kMultiplier = 33;  // as in Bernstein's hash
    constexpr char kLowerCaseBit = 0x20;
    for (const char letter : field.name)
        seed = seed * kMultiplier + static_cast<unsigned char>(letter | kLowerCaseBit);
    return chained_hash(seed, field.value);
}

struct ObservedSender {
    std::uint64_t digest = 0;
    bool is_end_user = false;
    std::string_view cookies{};
};

// Identifies the request's sender, and appends the digests of all other headers to `fields`. Unless the route
// says how to identify a user, all cookies and credentials together identify the sender.
ObservedSender observe_sender(const filters::Context& context, std::uint64_t seed,
                              std::string_view key_header, std::vector<ObservedField>& fields) {
    const auto& keys = context.idempotency_settings();
    const bool route_names_end_users = keys && (keys->content() || !keys->cookies.empty() ||
                                                std::ranges::any_of(keys->scope, config::is_personal));
    const std::optional<std::string> end_user =
        route_names_end_users ? filters::end_user_of(context, *keys) : std::nullopt;
    ObservedSender sender{.digest = end_user ? chained_hash(seed, *end_user) : seed};
    bool has_credential = false;
    const auto add = [&](const filters::ContentField& field) {
        if (iequals(field.name, key_header) || (keys && keys->key_in_field(field.name))) return;
        const std::uint64_t digest = observed_field_digest(seed, field);
        // Sec-Fetch-User looks like a credential, but browsers also send it for anonymous users.
        if (end_user || field.kind != filters::FieldKind::kCredential ||
            iequals(field.name, "Sec-Fetch-User")) {
            fields.push_back({.name = field.name, .digest = digest});
            return;
        }
        sender.digest += digest;
        if (!iequals(field.name, "Cookie")) has_credential = true;
    };
    filters::for_each_content_field(context, add);
    for (const http::FieldRef& field : context.edits.received_fields()) {
        if (field.id != http::FieldId::kCookie || field.dropped) continue;
        sender.cookies = context.request->value(field);
        if (!end_user || keys->cookies.empty())
            add({.name = "Cookie", .value = sender.cookies, .kind = filters::FieldKind::kCredential});
    }

    sender.is_end_user =
        route_names_end_users ? end_user.has_value() : has_credential || !sender.cookies.empty();

    // Many anonymous users have identical cookies, such as consent=yes. So if the sender is identified only
    // by cookies, or not at all, add the client's address to the digest. Only the first address in the list
    // is the client's; the rest belong to proxies.
    if (!sender.is_end_user || (!end_user && !has_credential)) {
        const std::string addresses = filters::claimed_address(context);
        sender.digest =
            chained_hash(sender.digest, std::string_view(addresses).substr(0, addresses.find(',')));
    }

    return sender;
}

// Returns why content-based deduplication would let a duplicate of this request pass, or kNone.
PassReason pass_reason(const Request& request) {
    static const config::IdempotencySettings defaults;
    const filters::Context& context = request.context;
    if (context.key != nullptr && context.key->cookie_changed) return PassReason::kCookieChanged;
    if (context.key != nullptr)
        return context.flags.has(filters::Flag::kStoreError) ? PassReason::kStoreFailed : PassReason::kNone;
    const Bytes body_max =
        context.idempotency_settings() ? context.idempotency_settings()->max_request : defaults.max_request;
    return request.client->bytes_in > body_max.value ? PassReason::kTooLarge : PassReason::kNone;
}

// Returns true if the service's status says that the request had no effect. After a 307 or a 308, the client
// sends the same request to another URL. A canceled gRPC call counts as 499, and may have taken effect.
bool declines_request(int status) {
    if (status == 307 || status == 308) return true;
    return idempotency::is_rejection(status) && status != grpc::status_for(grpc::Code::kCanceled);
}

}  // namespace

void Request::begin_observation() {
    const http::Method method = head().method;
    // PUT and DELETE are idempotent by definition, so their duplicates matter only if the client sends an
    // idempotency key.
    const bool duplicate_matters = method == http::Method::kPost || method == http::Method::kPatch ||
                                   (!http::is_safe(method) && !head().value_of("Idempotency-Key").empty());
    observed = duplicate_matters && !head().upgrade && !is_plain_upload(*this, head().content_length);
    if (observed) body_hash.start(route->seed, head().value_of(http::FieldId::kContentType));
}

void Request::observe_body(std::span<const std::string_view> slices, std::uint64_t total_bytes) {
    observed = !is_plain_upload(*this, total_bytes);
    if (observed) body_hash.add(slices);
}

bool Request::end_observation() {
    // A forwarded request is observed by the leader instead, because only the leader's service receives it.
    if (branch == Branch::kForward) return false;
    const int status = grpc_result ? grpc_result->status : client->head_status;
    ObservedRequest seen{
        .route = route->settings->name,
        .method = head().method_text(),
        .path = head().path(),
        .grpc = context.grpc,
        .content_mode = context.idempotency_settings() && context.idempotency_settings()->content(),
        .stopped = filters::is_stopped_duplicate(context.key_outcome),
        .body_ends = body_hash.ends(),
        .succeeded = status >= 200 && status < 400,
        .failed = status >= 400 && !ending.error,
        .declined = !ending.error && declines_request(status),
        .began = began,
        .ended = loop().now()};
    if (seen.content_mode) seen.ttl = context.idempotency_settings()->ttl;
    const bool known_key = context.key != nullptr && !context.key->from_content;
    const std::string_view key_header = known_key_header(head());
    std::string_view key;
    if (known_key) {
        key = context.key->shared.raw();
    } else if (!key_header.empty()) {
        key = head().value_of(key_header);
        seen.unused_key_header = key_header;
    }

    // `sent` is never set for a request that went upstream inside a batched call. For such a request,
    // upstream_time shows that the call was sent.
    const bool forwarded = sent || (!context.batch_group.empty() && upstream_time);
    if (forwarded && !key.empty()) seen.key = chained_hash(route->seed, key);
    if (forwarded && body.complete()) {
        // The list is thread-local so that its memory is reused for the worker's next request.
        thread_local std::vector<ObservedField> fields;
        fields.clear();
        const ObservedSender sender = observe_sender(context, route->seed, key_header, fields);
        std::uint64_t content = body_hash.finish() + sender.digest + context.pin_id;
        for (const std::string_view part : {head().method_text(), filters::client_scheme(context),
                                            head().authority(), head().path_and_query(), context.caller})
            content = chained_hash(content, part);
        seen.content = content;
        seen.sender = sender.digest;
        seen.fields = fields;
        seen.cookies = sender.cookies;
        seen.reason = sender.is_end_user ? pass_reason(*this) : PassReason::kNoEndUser;
    }

    const bool duplicate = configuration->shared->duplicates->record(seen);
    route->observed[worker_.index()][key.empty() ? 0 : 1][duplicate ? 1 : 0]->add();
    return duplicate;
}

}  // namespace outrider::proxy
