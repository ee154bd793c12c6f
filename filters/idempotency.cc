// Reads a request's idempotency key and computes a digest of the key and its sender. The idempotency layer
// then claims the key in the store (proxy/request/idempotency_layer.h).
#include <algorithm>
#include <new>
#include <string>
#include <type_traits>
#include <vector>

#include "base/bytes.h"
#include "config/credentials.h"
#include "filters/filter.h"
#include "filters/idempotency/rules/key.h"

namespace outrider::filters {
namespace {

// Several lines of a field form one list (RFC 9110 section 5.3). Dropped fields are skipped, since the
// application does not see them.
std::optional<std::string_view> field_value(const Context& c, std::string_view name) {
    std::optional<std::string_view> value;
    for (const http::FieldRef& f : c.request->all()) {
        if (f.dropped || !iequals(c.request->name(f), name)) continue;
        const std::string_view line = c.request->value(f);
        value = value ? c.arena->join({*value, ", ", line}) : line;
    }
    return value;
}

// Returns every field that identifies the caller, as "name: value" lines. The lines are sorted by name, so
// that a retry may reorder its fields. The key's own field and fields that change on a retry are excluded;
// otherwise the retry would execute again.
std::optional<std::string_view> credentials(const Context& c) {
    std::vector<std::string> lines;
    for (const http::FieldRef& f : c.request->all()) {
        const std::string_view name = c.request->name(f);
        if (f.dropped || !config::identifies_caller(name) || config::varies_per_request(name)) continue;
        // A retry may carry a newer session.
        if (!c.route->leader_guard.empty() && iequals(name, "Outrider-Session")) continue;
        // A member that forwards the request drops these fields, and a retry may pass through a member.
        if (!c.route->leader_guard.empty() && !c.trusted() && http::is_forwarding_field(name)) continue;
        if (iequals(name, c.route->idempotency->header) || iequals(name, "Idempotency-Key")) continue;
        lines.push_back(to_lower(name).append(": ").append(c.request->value(f)));
    }
    if (c.tie != 0) lines.push_back("connection: " + std::to_string(c.tie));
    if (lines.empty()) return {};
    const auto name_of = [](const std::string& line) {
        return std::string_view(line).substr(0, line.find(':'));
    };
    std::stable_sort(lines.begin(), lines.end(),
                     [&](const std::string& a, const std::string& b) { return name_of(a) < name_of(b); });
    std::string text = std::move(lines.front());
    for (std::size_t i = 1; i < lines.size(); ++i)
        text.append("\n").append(lines[i]);
    return c.arena->copy(text);
}

std::optional<std::string_view> scope_value(const Context& c, const config::ScopeEntry& entry) {
    switch (entry.kind) {
        case config::ScopeKind::kCredentials:
            return credentials(c);
        case config::ScopeKind::kHeader:
            return field_value(c, entry.name);
        case config::ScopeKind::kQuery:
            return http::query_value(c.request->query(), entry.name);
        case config::ScopeKind::kSource:
            return c.peer_ip;
        case config::ScopeKind::kCaller:
            return c.caller;
    }
    return {};
}

IdempotencyKey key_of(const Context& c, const config::IdempotencySettings& settings, std::string_view key) {
    std::vector<idempotency::ScopeValue> own;
    std::vector<idempotency::ScopeValue> shared;
    for (const config::ScopeEntry& entry : settings.scope) {
        const idempotency::ScopeValue value{entry.as_set, scope_value(c, entry)};
        if (entry.kind != config::ScopeKind::kCaller) own.push_back(value);
        // Credentials change between a request and its retry, so they do not separate operations.
        if (entry.kind != config::ScopeKind::kCredentials) shared.push_back(value);
    }
    // Different hosts or callers never share a response, whatever `scope` says.
    return {idempotency::key_names({client_host(c), c.caller, own}, c.route->name, key),
            idempotency::key_digest(shared, c.route->name, key)};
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
        static_assert(alignof(IdempotencyKey) == 1 && std::is_trivially_destructible_v<IdempotencyKey>);
        c.key = new (c.arena->take(sizeof(IdempotencyKey)))
            IdempotencyKey(key_of(c, settings, std::get<idempotency::ValidKey>(field).key));
        return Continue{};
    }
};

}  // namespace

std::unique_ptr<const Filter> make_idempotency() {
    return std::make_unique<Idempotency>();
}

}  // namespace outrider::filters
