// Reads a request's idempotency key and computes a digest of the key and its sender. The idempotency layer
// then claims the key in the store (proxy/idempotency/idempotency_layer.h).
#include <algorithm>
#include <memory>
#include <new>
#include <string>
#include <type_traits>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/json/body_values.h"
#include "config/text/syntax.h"
#include "filters/compared_fields.h"
#include "filters/filter.h"
#include "filters/idempotency/content.h"
#include "filters/idempotency/content_copies.h"
#include "filters/idempotency/header_digests.h"
#include "filters/idempotency/key_in_body.h"
#include "filters/idempotency/rules/key.h"
#include "filters/request_identity.h"
#include "filters/selector.h"

namespace outrider::filters {
namespace {

// Returns the digests of a key that a client has chosen.
IdempotencyKey key_of(const Context& context, const config::IdempotencySettings& settings,
                      std::string_view key_namespace, std::string_view key) {
    const std::string_view text = context.arena->copy(key);

    // Credentials can be as large as the header size limit, and only their digest is needed later.
    const Arena::Scratch scratch(*context.arena);
    std::vector<idempotency::ScopeValue> sender_scope;
    std::vector<idempotency::ScopeValue> shared;
    // The text of each scope entry is hashed into the key's ID. If to_string() ever spelled an entry
    // differently, stored keys would no longer be found, and their retries would be executed again.
    for (const config::Selector& entry : settings.scope) {
        const idempotency::ScopeValue value{context.arena->copy(config::to_string(entry)),
                                            select_scope(entry, context)};
        if (entry.kind != config::Selector::Kind::kCaller) sender_scope.push_back(value);
        // Credentials can change between a request and its retry, so IdempotencyKey::shared omits them.
        if (entry.kind != config::Selector::Kind::kCredentials) shared.push_back(value);
    }

    // These digests omit identity.range_key and identity.partition_key. The idempotency layer later hashes
    // those two values into digests of its own.
    const RequestIdentity identity = identity_of(context);
    idempotency::Digest secret;
    const idempotency::Digest digest = idempotency::sender_key_digest(
        {identity.host, identity.caller, sender_scope}, key_namespace, key, &secret);
    return {.digest = digest,
            .shared = idempotency::key_digest(shared, key_namespace, key),
            .secret = secret,
            .text = text};
}

// Returns the digests for a webhook delivery, or for content-based deduplication. The digests cover
// everything that selects the service's handler, including the exact spelling of the target. Otherwise, an
// attacker could first send the same key to another handler, one that responds with 200 to everything. The
// real request would then be dropped as a duplicate.
IdempotencyKey delivery_key_of(const Context& context, const config::IdempotencySettings& settings,
                               std::string_view key_namespace, std::string_view key) {
    const std::string_view text = context.arena->copy(key);
    const Arena::Scratch scratch(*context.arena);
    const RequestIdentity identity = identity_of(context);
    std::vector<idempotency::ScopeValue> scope{{"method", context.request->method_text()},
                                               {"target", context.request->path_and_query()},
                                               {"range", identity.range_key},
                                               {"partition", identity.partition_key}};
    for (const config::Selector& entry : settings.scope) {
        if (entry.kind != config::Selector::Kind::kCredentials)
            scope.push_back({context.arena->copy(config::to_string(entry)), select_scope(entry, context)});
    }

    idempotency::Digest secret;
    const idempotency::Digest digest =
        idempotency::sender_key_digest({identity.host, {}, scope}, key_namespace, key, &secret);
    return {.digest = digest, .shared = digest, .secret = secret, .text = text};
}

// Returns every value of the header `name`, which holds the idempotency key. Unlike the headers in the
// route's `scope`, this header is read even from an untrusted peer, because clients choose their own keys.
std::vector<std::string_view> lines_of(const Context& context, std::string_view name) {
    std::vector<std::string_view> lines;
    for (const http::FieldRef& field : context.request->all()) {
        if (iequals(context.request->name(field), name)) lines.push_back(context.request->value(field));
    }
    return lines;
}

BodyValue value_of_part(const Context& context, const config::Selector& part) {
    if (part.kind == config::Selector::Kind::kQuery) return form_value(context.request->query(), part.name);
    const std::vector<std::string_view> lines = lines_of(context, part.name);
    if (lines.empty()) return {BodyValue::Kind::kAbsent, "is missing"};
    if (lines.size() > 1) return {BodyValue::Kind::kMalformed, "occurs more than once"};
    return {BodyValue::Kind::kFound, std::string(lines.front())};
}

BodyValue checked_value(BodyValue value, const config::IdempotencySettings& settings) {
    if (value.kind != BodyValue::Kind::kFound) return value;
    // Events with an empty id must not share one key.
    if (value.text.empty()) return {BodyValue::Kind::kAbsent, "is empty"};

    // Do not reject a webhook with an unusable ID as malformed. Its sender cannot choose another ID, so a 400
    // would lose the event permanently.
    const BodyValue::Kind unusable =
        settings.webhook() ? BodyValue::Kind::kUnreadable : BodyValue::Kind::kMalformed;
    if (value.text.size() > idempotency::kIdempotencyKeyMax) return {unusable, "is longer than 255 bytes"};
    const auto is_control = [](unsigned char byte) { return byte < 0x20 || byte == 0x7f; };
    if (std::any_of(value.text.begin(), value.text.end(), is_control))
        return {unusable, "contains a control character"};
    return value;
}

// Joins the values that settings.key names. If the result is not kFound, its text says which value is
// unusable, and why.
BodyValue select_key_parts(const Context& context, const config::IdempotencySettings& settings) {
    std::vector<std::string_view> pointers;
    for (const config::Selector& part : settings.key) {
        if (part.kind == config::Selector::Kind::kJson) pointers.push_back(part.name);
    }
    std::vector<BodyValue> in_body;
    if (!pointers.empty()) {
        const std::string_view bytes = context.body != nullptr ? *context.body : std::string_view();
        in_body = read_body_values(encoded_body(*context.request, bytes), pointers);
    }

    auto next_in_body = in_body.begin();
    std::vector<std::string> values;
    for (const config::Selector& part : settings.key) {
        const bool json = part.kind == config::Selector::Kind::kJson;
        BodyValue value =
            checked_value(json ? std::move(*next_in_body) : value_of_part(context, part), settings);
        if (json) ++next_in_body;
        if (value.kind != BodyValue::Kind::kFound)
            return {value.kind, config::to_string(part) + " " + value.text};
        values.push_back(std::move(value.text));
    }
    return {BodyValue::Kind::kFound, idempotency::join_key(values)};
}

FilterStatus refuse_malformed_key(Context& context, std::string_view reason) {
    context.key_outcome = KeyOutcome::kMalformed;
    return Refuse{.why = Refusal::kKeyMalformed, .detail = context.arena->copy(reason)};
}

FilterStatus refuse_missing_key(Context& context, std::string_view reason) {
    context.key_outcome = KeyOutcome::kMissing;
    return Refuse{.why = Refusal::kKeyMissing, .detail = context.arena->copy(reason)};
}

// Says whether a client has sent the key, or whether it is the digest of the request's content.
enum class KeySource : bool { kClient, kContent };

// Returns the key's digests in one namespace. They live in the arena, so that requests without a key do not
// pay for their size.
IdempotencyKey* key_in_namespace(const Context& context, const config::IdempotencySettings& settings,
                                 std::string_view key_namespace, std::string_view key, KeySource source) {
    static_assert(std::is_trivially_destructible_v<IdempotencyKey>);
    std::size_t room = sizeof(IdempotencyKey) + alignof(IdempotencyKey);
    void* place = context.arena->take(room);
    auto* const out =
        new (std::align(alignof(IdempotencyKey), sizeof(IdempotencyKey), place, room)) IdempotencyKey;
    if (source == KeySource::kContent) {
        const idempotency::Digest end_user = *end_user_digest(context, settings, key_namespace);
        *out = delivery_key_of(context, settings, key_namespace, end_user.hex().append(key));
        out->from_content = true;
        out->end_user = end_user;
    } else if (settings.webhook()) {
        *out = delivery_key_of(context, settings, key_namespace, key);
    } else {
        *out = key_of(context, settings, key_namespace, key);
        add_header_digests(context, *out);
    }
    return out;
}

// Sets context.key, or refuses a request that cannot have a key.
FilterStatus accept_key(Context& context, const config::IdempotencySettings& settings, std::string_view key,
                        KeySource source = KeySource::kClient) {
    if (context.request->upgrade)
        return refuse_malformed_key(context, "A connection upgrade cannot have an idempotency key.");
    // Webhook mode cannot work with gRPC, for two reasons. The mode treats any 2xx as a success, but a failed
    // gRPC call also has status 200. The mode also replays only the status, but a gRPC response without a
    // message is invalid.
    if (context.grpc && settings.webhook())
        return refuse_malformed_key(context, "A gRPC call cannot be a webhook delivery.");

    context.key = key_in_namespace(context, settings, settings.key_namespace, key, source);
    if (settings.moves())
        context.key->previous = key_in_namespace(context, settings, settings.previous_namespace, key, source);
    return Continue{};
}

// Derives an idempotency key from the content of a POST that has none. The filter runs twice: first to ask
// for the body, and then with the body.
FilterStatus read_content(Context& context, const config::IdempotencySettings& settings) {
    if (context.request->method_text() != "POST") return Continue{};
    // Leave the request unprotected if it names no user, or if its body cannot be hashed: a gRPC stream or a
    // tunnel may never end. buffer_key_body() sets the same outcome for a body that it cannot buffer.
    if (context.grpc || context.request->upgrade || !end_user_of(context, settings))
        context.key_outcome = KeyOutcome::kUnprotected;
    if (context.key_outcome == KeyOutcome::kUnprotected) return Continue{};
    if (context.body == nullptr) return NeedBody{};

    return accept_key(context, settings, content_digest(context, *context.body).hex(), KeySource::kContent);
}

// Reads an idempotency key from a single header with the syntax of Idempotency-Key.
FilterStatus read_key_field(Context& context, const config::IdempotencySettings& settings) {
    const bool required = settings.require && contains(settings.methods, context.request->method_text());
    const std::string_view name = is_key_field(context, config::kSecondKeyHeader)
                                      ? config::kSecondKeyHeader
                                      : std::string_view(settings.key[0].name);
    const idempotency::KeyField field = idempotency::read_idempotency_key(lines_of(context, name), required);
    if (std::holds_alternative<idempotency::NoKey>(field))
        return settings.content() ? read_content(context, settings) : Continue{};
    if (std::holds_alternative<idempotency::MissingKey>(field)) return refuse_missing_key(context, {});
    if (const auto* malformed = std::get_if<idempotency::MalformedKey>(&field))
        return refuse_malformed_key(context, malformed->reason);
    return accept_key(context, settings, std::get<idempotency::ValidKey>(field).key);
}

// Reads a key of any other form: from the query, from the body, from several parts, or from a webhook.
FilterStatus read_key_parts(Context& context, const config::IdempotencySettings& settings) {
    // buffer_key_body() has already set `why_keyless` if it could not buffer the body.
    if (!context.why_keyless.empty()) return Continue{};
    // Do not ask for the body of a gRPC stream or a tunnel, which may never end and holds no JSON.
    if (settings.key_in_body() && context.body == nullptr && !context.grpc && !context.request->upgrade)
        return NeedBody{};

    const BodyValue key = select_key_parts(context, settings);
    if (key.kind == BodyValue::Kind::kFound) return accept_key(context, settings, key.text);
    if (key.kind == BodyValue::Kind::kMalformed)
        return refuse_malformed_key(context, "The idempotency key is malformed: " + key.text + ".");
    if (settings.require)
        return refuse_missing_key(context, "This route requires an idempotency key: " + key.text + ".");
    // A webhook's sender cannot change its requests, so a refusal would lose the event.
    if (!settings.webhook() && context.body != nullptr && key.kind == BodyValue::Kind::kUnreadable) {
        const EncodedBody body = encoded_body(*context.request, *context.body);
        if (body.compressed() && may_be_json(body))
            return refuse_malformed_key(context,
                                        "The idempotency key cannot be read from a compressed body. "
                                        "Send the request without Content-Encoding.");
    }

    context.key_outcome = KeyOutcome::kKeyless;
    // Record the reason only if it points to a problem. An ordinary client may omit its key, but a webhook
    // sender never does.
    if (settings.webhook() || key.kind == BodyValue::Kind::kUnreadable)
        context.why_keyless = context.arena->copy(key.text);
    return Continue{};
}

class Idempotency final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override {
        return route.idempotency.has_value();
    }

    FilterStatus on_request(Context& context) const override {
        if (!context.idempotency_settings()) return Continue{};
        const config::IdempotencySettings& settings = *context.idempotency_settings();
        const std::string_view method = context.request->method_text();
        if (!settings.covers(method)) return Continue{};
        const FilterStatus status = settings.key_is_standard_header() ? read_key_field(context, settings)
                                                                      : read_key_parts(context, settings);
        if (settings.enforce || std::holds_alternative<NeedBody>(status)) return status;
        context.trial_key = std::exchange(context.key, nullptr);
        return Continue{};
    }
};

}  // namespace

std::unique_ptr<const Filter> make_idempotency() {
    return std::make_unique<Idempotency>();
}

}  // namespace outrider::filters
