// Reads a request's idempotency key and computes a digest of the key and its sender. The idempotency layer
// then claims the key in the store (proxy/request/idempotency_layer.h).
#include <algorithm>
#include <new>
#include <string>
#include <type_traits>
#include <vector>

#include "base/bytes.h"
#include "config/syntax.h"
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
        const idempotency::ScopeValue value{c.arena->copy(config::to_string(entry)),
                                            select_verbatim(entry, c)};
        if (entry.kind != config::Selector::Kind::kCaller) own.push_back(value);
        // Credentials change between a request and its retry, so they do not separate operations.
        if (entry.kind != config::Selector::Kind::kCredentials) shared.push_back(value);
    }
    // The identity's range key and partition key enter the digests that the idempotency layer computes.
    const RequestIdentity identity = identity_of(c);
    return {idempotency::key_names({identity.host, identity.caller, own}, c.route->name, key),
            idempotency::key_digest(shared, c.route->name, key), c.arena->copy(key)};
}

class Idempotency final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override {
        return route.idempotency.has_value();
    }
    FilterStatus on_request(Context& c) const override {
        if (!c.route->idempotency) return Continue{};
        const config::IdempotencySettings& settings = *c.route->idempotency;
        const std::string_view method = c.request->method_text();
        if (std::find(settings.methods.begin(), settings.methods.end(), method) == settings.methods.end())
            return Continue{};
        std::vector<std::string_view> lines;
        for (const http::FieldRef& f : c.request->all()) {
            if (iequals(c.request->name(f), settings.header)) lines.push_back(c.request->value(f));
        }
        const auto syntax = settings.syntax == config::KeySyntax::kStrict ? idempotency::KeySyntax::kStrict
                                                                          : idempotency::KeySyntax::kLenient;
        const idempotency::KeyField field =
            idempotency::read_idempotency_key(lines, syntax, settings.require);
        if (std::holds_alternative<idempotency::NoKey>(field)) return Continue{};
        if (std::holds_alternative<idempotency::MissingKey>(field)) {
            c.key_outcome = KeyOutcome::kMissing;
            return Refuse{Refusal::kKeyMissing, 0, {}, {}};
        }
        if (const auto* malformed = std::get_if<idempotency::MalformedKey>(&field)) {
            c.key_outcome = KeyOutcome::kMalformed;
            return Refuse{Refusal::kKeyMalformed, 0, {}, c.arena->copy(malformed->reason)};
        }
        if (c.request->upgrade) {
            c.key_outcome = KeyOutcome::kMalformed;
            return Refuse{Refusal::kKeyMalformed,
                          0,
                          {},
                          "An upgrade of the connection cannot be made under an idempotency key."};
        }
        // The key lives in the arena, so that requests without a key do not pay for its size.
        static_assert(std::is_trivially_destructible_v<IdempotencyKey>);
        std::size_t room = sizeof(IdempotencyKey) + alignof(IdempotencyKey);
        void* place = c.arena->take(room);
        c.key = new (std::align(alignof(IdempotencyKey), sizeof(IdempotencyKey), place, room))
            IdempotencyKey(key_of(c, settings, std::get<idempotency::ValidKey>(field).key));
        return Continue{};
    }
};

}  // namespace

std::unique_ptr<const Filter> make_idempotency() {
    return std::make_unique<Idempotency>();
}

}  // namespace outrider::filters
