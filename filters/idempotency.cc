// Reads a request's idempotency key and computes a digest of the key and its sender. The idempotency layer
// then claims the key in the store (proxy/layers/idempotency_layer.h).
#include <algorithm>
#include <memory>
#include <new>
#include <string>
#include <type_traits>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/json/body_values.h"
#include "config/text/syntax.h"
#include "filters/content.h"
#include "filters/content_copies.h"
#include "filters/filter.h"
#include "filters/idempotency/rules/key.h"
#include "filters/request_identity.h"
#include "filters/selector.h"

namespace outrider::filters {
namespace {

IdempotencyKey key_of(const Context& c, const config::IdempotencySettings& settings, std::string_view key) {
    std::vector<idempotency::ScopeValue> own;
    std::vector<idempotency::ScopeValue> shared;
    for (const config::Selector& entry : settings.scope) {
        const idempotency::ScopeValue value{c.arena->copy(config::to_string(entry)), select_scope(entry, c)};
        if (entry.kind != config::Selector::Kind::kCaller) own.push_back(value);
        // Credentials change between a request and its retry, so they do not separate operations.
        if (entry.kind != config::Selector::Kind::kCredentials) shared.push_back(value);
    }
    // The identity's range key and partition key enter the digests that the idempotency layer computes.
    const RequestIdentity identity = identity_of(c);
    return {
        idempotency::sender_key_digest({identity.host, identity.caller, own}, settings.key_namespace, key),
        idempotency::key_digest(shared, settings.key_namespace, key), c.arena->copy(key)};
}

// All that chooses the application's handler belongs to a delivery's key. Otherwise a forgery could take the
// key at a handler that responds with 200 to everything. For the same reason the target counts as it is
// spelt.
IdempotencyKey delivery_key_of(const Context& c, const config::IdempotencySettings& settings,
                               std::string_view key) {
    const RequestIdentity identity = identity_of(c);
    std::vector<idempotency::ScopeValue> scope{{"method", c.request->method_text()},
                                               {"target", c.request->path_and_query()},
                                               {"range", identity.range_key},
                                               {"partition", identity.partition_key}};
    for (const config::Selector& entry : settings.scope) {
        if (entry.kind != config::Selector::Kind::kCredentials)
            scope.push_back({c.arena->copy(config::to_string(entry)), select_scope(entry, c)});
    }
    const idempotency::Digest digest =
        idempotency::sender_key_digest({identity.host, {}, scope}, settings.key_namespace, key);
    return {digest, digest, c.arena->copy(key)};
}

// A client chooses its own key, so this field counts from any sender, unlike a scope's field.
std::vector<std::string_view> lines_of(const Context& c, std::string_view name) {
    std::vector<std::string_view> lines;
    for (const http::FieldRef& f : c.request->all()) {
        if (iequals(c.request->name(f), name)) lines.push_back(c.request->value(f));
    }
    return lines;
}

BodyValue value_of_part(const Context& c, const config::Selector& part) {
    if (part.kind == config::Selector::Kind::kQuery) return form_value(c.request->query(), part.name);
    const std::vector<std::string_view> lines = lines_of(c, part.name);
    if (lines.empty()) return {BodyValue::Kind::kAbsent, "is absent"};
    if (lines.size() > 1) return {BodyValue::Kind::kMalformed, "occurs more than once"};
    return {BodyValue::Kind::kFound, std::string(lines.front())};
}

BodyValue checked_value(BodyValue value, const config::IdempotencySettings& settings) {
    if (value.kind != BodyValue::Kind::kFound) return value;
    // Events with an empty id must not share one key.
    if (value.text.empty()) return {BodyValue::Kind::kAbsent, "is empty"};
    // A webhook's sender cannot choose another id, so a 400 would lose the event for good.
    const BodyValue::Kind unusable =
        settings.webhook() ? BodyValue::Kind::kUnreadable : BodyValue::Kind::kMalformed;
    if (value.text.size() > idempotency::kIdempotencyKeyMax) return {unusable, "is longer than 255 bytes"};
    const auto is_control = [](unsigned char byte) { return byte < 0x20 || byte == 0x7f; };
    if (std::any_of(value.text.begin(), value.text.end(), is_control))
        return {unusable, "holds a control byte"};
    return value;
}

// Returns the key that the selectors name. Otherwise the text is a sentence about the first unusable value.
BodyValue select_key_parts(const Context& c, const config::IdempotencySettings& settings) {
    std::vector<std::string_view> pointers;
    for (const config::Selector& part : settings.key) {
        if (part.kind == config::Selector::Kind::kJson) pointers.push_back(part.name);
    }
    std::vector<BodyValue> in_body;
    if (!pointers.empty()) {
        in_body = read_body_values(
            {c.body != nullptr ? *c.body : std::string_view(),
             c.request->value_of(http::FieldId::kContentType), c.request->value_of("Content-Encoding")},
            pointers);
    }
    auto next_in_body = in_body.begin();
    std::vector<std::string> values;
    for (const config::Selector& part : settings.key) {
        const bool json = part.kind == config::Selector::Kind::kJson;
        BodyValue value = checked_value(json ? std::move(*next_in_body++) : value_of_part(c, part), settings);
        if (value.kind != BodyValue::Kind::kFound)
            return {value.kind, config::to_string(part) + " " + value.text};
        values.push_back(std::move(value.text));
    }
    return {BodyValue::Kind::kFound, idempotency::join_key(values)};
}

FilterStatus refuse_malformed_key(Context& c, std::string_view reason) {
    c.key_outcome = KeyOutcome::kMalformed;
    return Refuse{Refusal::kKeyMalformed, {}, {}, c.arena->copy(reason)};
}

FilterStatus refuse_missing_key(Context& c, std::string_view reason) {
    c.key_outcome = KeyOutcome::kMissing;
    return Refuse{Refusal::kKeyMissing, {}, {}, c.arena->copy(reason)};
}

FilterStatus accept_key(Context& c, const config::IdempotencySettings& settings, std::string_view key,
                        const std::optional<idempotency::Digest>& person = {}) {
    if (c.request->upgrade)
        return refuse_malformed_key(c,
                                    "An upgrade of the connection cannot be made under an idempotency key.");
    // A gRPC call fails with the status 200, and a replay without a message would be no valid response.
    if (c.grpc && settings.webhook())
        return refuse_malformed_key(c, "A gRPC call cannot be the delivery of a webhook.");
    // The key lives in the arena, so that requests without a key do not pay for its size.
    static_assert(std::is_trivially_destructible_v<IdempotencyKey>);
    std::size_t room = sizeof(IdempotencyKey) + alignof(IdempotencyKey);
    void* place = c.arena->take(room);
    c.key = new (std::align(alignof(IdempotencyKey), sizeof(IdempotencyKey), place, room)) IdempotencyKey(
        settings.webhook() || person ? delivery_key_of(c, settings, key) : key_of(c, settings, key));
    c.key->from_content = person.has_value();
    if (person) c.key->person = *person;
    return Continue{};
}

// Makes the request its own key. Like a delivery's key, that key shares no operation with any other key.
FilterStatus read_content(Context& c, const config::IdempotencySettings& settings) {
    if (c.request->method_text() != "POST") return Continue{};
    // A gRPC stream or a tunnel may never end. The filter layer sets the outcome if the body does not fit.
    if (c.grpc || c.request->upgrade || !person_of(c, settings)) c.key_outcome = KeyOutcome::kUnprotected;
    if (c.key_outcome == KeyOutcome::kUnprotected) return Continue{};
    if (c.body == nullptr) return NeedBody{};
    const std::optional<idempotency::Digest> person = person_digest(c, settings);
    return accept_key(c, settings, person->hex() + content_digest(c, *c.body).hex(), person);
}

FilterStatus read_key_field(Context& c, const config::IdempotencySettings& settings) {
    const idempotency::KeyField field =
        idempotency::read_idempotency_key(lines_of(c, settings.key[0].name), settings.require);
    if (std::holds_alternative<idempotency::NoKey>(field))
        return settings.content() ? read_content(c, settings) : Continue{};
    if (std::holds_alternative<idempotency::MissingKey>(field)) return refuse_missing_key(c, {});
    if (const auto* malformed = std::get_if<idempotency::MalformedKey>(&field))
        return refuse_malformed_key(c, malformed->reason);
    return accept_key(c, settings, std::get<idempotency::ValidKey>(field).key);
}

FilterStatus read_key_parts(Context& c, const config::IdempotencySettings& settings) {
    // The FilterLayer could not buffer the body.
    if (!c.why_keyless.empty()) return Continue{};
    // A gRPC stream or a tunnel may never end, and holds no JSON.
    if (settings.key_in_body() && c.body == nullptr && !c.grpc && !c.request->upgrade) return NeedBody{};
    const BodyValue key = select_key_parts(c, settings);
    if (key.kind == BodyValue::Kind::kFound) return accept_key(c, settings, key.text);
    if (key.kind == BodyValue::Kind::kMalformed)
        return refuse_malformed_key(c, "The idempotency key is malformed: " + key.text + ".");
    if (settings.require)
        return refuse_missing_key(c, "This route requires an idempotency key: " + key.text + ".");
    c.key_outcome = KeyOutcome::kKeyless;
    // A caller may leave its key out, but a webhook's sender never does.
    if (settings.webhook() || key.kind == BodyValue::Kind::kUnreadable)
        c.why_keyless = c.arena->copy(key.text);
    return Continue{};
}

class Idempotency final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override {
        return route.idempotency.has_value();
    }
    FilterStatus on_request(Context& c) const override {
        if (!c.keys()) return Continue{};
        const config::IdempotencySettings& settings = *c.keys();
        const std::string_view method = c.request->method_text();
        if (std::find(settings.methods.begin(), settings.methods.end(), method) == settings.methods.end())
            return Continue{};
        return settings.key_has_syntax() ? read_key_field(c, settings) : read_key_parts(c, settings);
    }
};

}  // namespace

std::unique_ptr<const Filter> make_idempotency() {
    return std::make_unique<Idempotency>();
}

}  // namespace outrider::filters
