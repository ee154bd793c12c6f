#include "filters/idempotency/header_digests.h"

#include <algorithm>
#include <span>
#include <utility>
#include <vector>

#include <xxhash.h>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/function_ref.h"
#include "config/text/credentials.h"
#include "filters/compared_fields.h"
#include "filters/field_kinds.h"
#include "filters/selector.h"

namespace outrider::filters {
namespace {

static_assert(std::tuple_size_v<idempotency::EarlierDigests> == kFieldTableVersion);

bool has_credential(const Context& context) {
    return !context.caller.empty() ||
           std::ranges::any_of(context.edits.received_fields(), [&](const http::FieldRef& field) {
               return is_compared_credential(context, field);
           });
}

// Returns false for the headers that concern one hop, or are compared in another digest. The route's rules
// for headers are not considered, so that a reload that changes them keeps all replays.
bool is_remaining_field(const Context& context, const http::FieldRef& field, FieldKind kind) {
    const std::string_view name = context.request->name(field);
    // Each replica of a caller has another certificate.
    if (kind == FieldKind::kCredential &&
        (context.idempotency_settings()->compares_credentials() || iequals(name, kClientCertHeader)))
        return false;
    return is_compared(context, field, kind) && !context.idempotency_settings()->ignores(name);
}

// A header that some version of the table compares.
struct RemainingField {
    std::string_view name;
    std::string_view value;
    std::size_t position = 0;
    FieldClass found{};
};

std::vector<RemainingField> remaining_fields(const Context& context) {
    std::vector<RemainingField> fields;
    for (const http::FieldRef& field : context.edits.received_fields()) {
        using enum http::FieldId;
        if (field.id != kOther && field.id != kAccept && field.id != kDate) continue;
        const std::string_view name = context.request->name(field);
        const FieldClass found = classify_field(name);
        if (std::ranges::none_of(found.uses, &FieldUse::corrections) ||
            !is_remaining_field(context, field, found.kind))
            continue;
        fields.reserve(context.edits.received_fields().size());
        fields.push_back({name, context.request->value(field), fields.size(), found});
    }
    return fields;
}

// Decides which headers may identify the sender of one request.
class SenderRule {
  public:
    SenderRule(const Context& context, bool has_uuid) : context_(context), has_uuid_(has_uuid) {}

    bool covers(InKeys use) {
        if (use == InKeys::kAlways) return true;
        if (use == InKeys::kNever || has_uuid_) return false;
        if (use == InKeys::kWithoutUuid) return true;
        if (caller_ == Caller::kUnchecked)
            caller_ = has_credential(context_) ? Caller::kNamed : Caller::kAnonymous;
        return caller_ == Caller::kAnonymous;
    }

    bool covers(const FieldClass& found) { return covers(found.uses.back().keys); }

  private:
    enum class Caller : std::uint8_t { kUnchecked, kAnonymous, kNamed };

    const Context& context_;
    const bool has_uuid_;
    Caller caller_ = Caller::kUnchecked;
};

// Sorts by the names in lower case. The lines of a repeated header keep their order.
bool sorts_before(const RemainingField& a, const RemainingField& b) {
    for (std::size_t i = 0; i < std::min(a.name.size(), b.name.size()); ++i) {
        if (ascii_lower(a.name[i]) != ascii_lower(b.name[i]))
            return ascii_lower(a.name[i]) < ascii_lower(b.name[i]);
    }
    return std::pair(a.name.size(), a.position) < std::pair(b.name.size(), b.position);
}

// Hashes a line "name: value" for each field that `covers` accepts. The key's id is part of the input, so
// that equal headers under two keys have unrelated digests.
std::uint64_t digest_of_fields(const Context& context, const IdempotencyKey& key,
                               std::span<const RemainingField> fields,
                               FunctionRef<bool(const FieldClass&)> covers) {
    std::size_t size = 0;
    for (const RemainingField& field : fields)
        size += field.name.size() + field.value.size() + std::string_view(": \n").size();

    const Arena::Scratch scratch(*context.arena);
    char* const lines = context.arena->take(size);
    char* end = lines;
    for (const RemainingField& field : fields) {
        if (!covers(field.found)) continue;
        if (end != lines) end = std::copy_n("\n", 1, end);
        end = std::ranges::transform(field.name, end, [](char c) { return ascii_lower(c); }).out;
        end = std::copy_n(": ", 2, end);
        end = std::copy(field.value.begin(), field.value.end(), end);
    }
    return idempotency::key_digest({}, key.digest.raw(), {lines, end}).first_word();
}

std::uint32_t correction_digest(const Context& context, const IdempotencyKey& key,
                                std::span<const RemainingField> fields, std::size_t version) {
    const auto covers = [version](const FieldClass& found) { return found.uses[version].corrections; };
    return static_cast<std::uint32_t>(digest_of_fields(context, key, fields, covers) >> 32);
}

// Returns the three bits that a header sets in KeyFacts::sender_fields.
std::uint64_t filter_bits(const IdempotencyKey& key, const RemainingField& field) {
    std::uint64_t seed = key.shared.first_word();
    for (const char c : field.name)
        seed = seed * 33 + static_cast<unsigned char>(ascii_lower(c));
    const std::uint64_t hash = XXH3_64bits_withSeed(field.value.data(), field.value.size(), seed);
    const auto bit = [hash](int shift) { return std::uint64_t{1} << (hash >> shift & 63); };
    return bit(0) | bit(6) | bit(12);
}

bool has_uuid(const IdempotencyKey& key) {
    return idempotency::is_random_id(key.text) || idempotency::contains_random_uuid(key.text);
}

// A route that has inherited `cookies` serves handlers for which that list was not chosen. So its other
// cookies are compared like headers with their names. Returns 0 on any other route.
std::uint64_t other_cookies_digest(const Context& context, const IdempotencyKey& key, SenderRule& rule) {
    const std::vector<std::string>& named = context.idempotency_settings()->cookies;
    if (!context.idempotency_settings()->compares_other_cookies || named_cookies(context, named).empty())
        return 0;
    std::vector<std::string> pairs;
    for (const http::FieldRef& field : context.edits.received_fields()) {
        if (field.id != http::FieldId::kCookie || field.dropped) continue;
        for (std::string_view rest = context.request->value(field); !rest.empty();) {
            const std::string_view pair = trim_ows(take_until(rest, ';'));
            const std::string_view name = trim_ows(pair.substr(0, pair.find('=')));
            if (name.empty() || contains(named, name)) continue;
            if (rule.covers(classify_field(name))) pairs.emplace_back(pair);
        }
    }
    std::ranges::sort(pairs);
    return idempotency::key_digest({}, key.secret.raw(), sorted_lines(std::move(pairs))).first_word();
}

}  // namespace

// If one of the values names a user, a missing tenant does not matter.
bool has_scope_values(const Context& context) {
    const Arena::Scratch scratch(*context.arena);
    bool has_all = true;
    for (const config::Selector& entry : context.idempotency_settings()->scope) {
        if (entry.kind == config::Selector::Kind::kCredentials) continue;
        const bool is_present = !select_scope(entry, context).value_or("").empty();
        if (is_present && config::is_personal(entry)) return true;
        has_all = has_all && is_present;
    }
    return has_all;
}

void add_header_digests(const Context& context, IdempotencyKey& key) {
    std::vector<RemainingField> fields = remaining_fields(context);
    std::ranges::sort(fields, sorts_before);
    const bool compares_credentials = context.idempotency_settings()->compares_credentials();
    SenderRule rule(context, has_uuid(key));

    key.headers = correction_digest(context, key, fields, kFieldTableVersion);
    if (compares_credentials || !has_scope_values(context)) {
        const auto covers = [&](const FieldClass& found) { return rule.covers(found); };
        key.sender = digest_of_fields(context, key, fields, covers);
        for (const RemainingField& field : fields)
            key.sender_fields |= covers(field.found) ? filter_bits(key, field) : 0;
        key.cookies = other_cookies_digest(context, key, rule);
    }
    if (key.sender != 0 && !compares_credentials) {
        const Arena::Scratch scratch(*context.arena);
        const std::string_view credentials =
            select_scope({config::Selector::Kind::kCredentials}, context).value_or("");
        key.sender ^= idempotency::key_digest({}, key.secret.raw(), credentials).first_word();
    }

    // Version 0 compared no sender with a UUID or with another scope, and took no ULID for a UUID.
    const bool has_same_uses = std::ranges::all_of(
        fields, [](const RemainingField& field) { return field.found.uses[0] == field.found.uses.back(); });
    idempotency::HeaderDigests& first = key.earlier_digests[0];
    first.headers = has_same_uses ? key.headers : correction_digest(context, key, fields, 0);
    if (!compares_credentials || idempotency::contains_random_uuid(key.text)) return;
    SenderRule first_rule(context, /*has_uuid=*/false);
    const auto covered_first = [&](const FieldClass& found) { return first_rule.covers(found.uses[0].keys); };
    first.sender =
        has_same_uses && !has_uuid(key) ? key.sender : digest_of_fields(context, key, fields, covered_first);
}

std::string sender_field_names(const Context& context, std::uint64_t first_request) {
    constexpr std::size_t kBytesMax = 256;
    SenderRule rule(context, has_uuid(*context.key));
    std::string names;
    for (const RemainingField& field : remaining_fields(context)) {
        if (!rule.covers(field.found) || (filter_bits(*context.key, field) & ~first_request) == 0) continue;
        if (names.size() + field.name.size() > kBytesMax) return names + ", and others";
        names.append(", ").append(to_lower(field.name));
    }
    return names;
}

}  // namespace outrider::filters
