#include "filters/idempotency/header_digests.h"

#include <algorithm>
#include <optional>
#include <span>
#include <vector>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/function_ref.h"
#include "config/text/credentials.h"
#include "filters/field_kinds.h"
#include "filters/selector.h"

namespace outrider::filters {
namespace {

constexpr std::size_t kHeadersDigits = 8;
constexpr std::size_t kSenderDigits = 16;

// Lists header names in lower case.
struct HeaderNames {
    std::span<const std::string_view> whole;
    std::span<const std::string_view> prefixes;
    std::span<const std::string_view> parts;

    bool has(std::string_view name) const {
        const auto begins = [name](std::string_view prefix) { return name.starts_with(prefix); };
        const auto occurs = [name](std::string_view part) { return name.find(part) != name.npos; };
        // A name such as X-Exam-Attempt-Id may identify a caller, although it has one of the parts.
        return contains(whole, name) || std::ranges::any_of(prefixes, begins) ||
               (!name.ends_with("id") && std::ranges::any_of(parts, occurs));
    }
};

// clang-format off
// These name, count or time an attempt, or describe its way to the sidecar. field_kind() knows more of them.
constexpr std::string_view kAttemptNames[] = {
    "akamai-origin-hop", "cdn-loop", "cf-ipcountry", "cf-visitor", "cloudfront-forwarded-proto", "early-data",
    "fastly-ff", "fly-region", "max-forwards", "tracecontext", "x-appengine-request-log-id", "x-azure-clientip",
    "x-azure-socketip", "x-cf-instanceid", "x-cf-instanceindex", "x-client-port", "x-fapi-interaction-id",
    "x-forwarded-by", "x-forwarded-port", "x-forwarded-scheme", "x-forwarded-server", "x-forwarded-ssl",
    "x-goog-api-client", "x-original-forwarded-for", "x-real-port", "x-request-uuid", "x-vercel-forwarded-for"};
constexpr std::string_view kAttemptPrefixes[] = {
    "cloudfront-viewer-", "l5d-ctx-", "sw8-", "x-amzn-tls-", "x-stainless-"};
constexpr std::string_view kAttemptParts[] = {"attempt", "deadline", "retry", "telemetry", "timeout"};

// These may differ between attempts too, and identify no caller. But a service may reject a request for them.
constexpr std::string_view kCorrectableNames[] = {
    "user-agent", "accept", "accept-encoding", "accept-language", "accept-charset", "cache-control", "date",
    "dpop", "grpc-accept-encoding", "pragma", "referer", "x-amz-date", "x-date", "x-goog-date", "x-ms-date",
    "x-request-time"};
constexpr std::string_view kCorrectablePrefixes[] = {"sec-ch-", "sec-fetch-"};
constexpr std::string_view kCorrectableParts[] = {"timestamp"};
// clang-format on

constexpr HeaderNames kAttemptHeaders{kAttemptNames, kAttemptPrefixes, kAttemptParts};
constexpr HeaderNames kCorrectableHeaders{kCorrectableNames, kCorrectablePrefixes, kCorrectableParts};

bool has_credential(const Context& context) {
    return !context.caller.empty() ||
           std::ranges::any_of(context.edits.received_fields(), [&](const http::FieldRef& field) {
               return is_compared_credential(context, field);
           });
}

// Returns false for the headers that concern one hop, trace a request, or are compared in another digest. The
// route's rules for headers are not considered, so that a reload that changes them keeps all replays.
bool is_remaining_field(const Context& context, const http::FieldRef& field, FieldKind kind) {
    using enum http::FieldId;
    if (field.id != kOther && field.id != kAccept && field.id != kDate) return false;
    if (kind == FieldKind::kAddress || kind == FieldKind::kNote || kind == FieldKind::kTrace) return false;

    const std::string_view name = context.request->name(field);
    // Each replica of a caller has another certificate.
    if (kind == FieldKind::kCredential &&
        (context.idempotency_settings()->compares_credentials() || iequals(name, kClientCertHeader)))
        return false;
    return is_compared(context, field, kind) && !context.idempotency_settings()->ignores(name);
}

// Calls `visit` with a line "name: value" for each header that IdempotencyKey::headers covers. `of_sender`
// says whether the header may identify the caller.
void for_each_remaining_field(const Context& context,
                              FunctionRef<void(std::string line, bool of_sender)> visit) {
    std::optional<bool> is_anonymous;
    for (const http::FieldRef& field : context.edits.received_fields()) {
        const std::string_view name = context.request->name(field);
        if (!is_remaining_field(context, field, field_kind(name))) continue;

        std::string line = to_lower(name);
        bool of_sender = false;
        if (!kCorrectableHeaders.has(line)) {
            if (kAttemptHeaders.has(line)) continue;
            const bool is_signature = config::varies_per_request(line);
            if (is_signature && !is_anonymous) is_anonymous = !has_credential(context);
            of_sender = !is_signature || *is_anonymous;
        }
        line.append(": ").append(context.request->value(field));
        visit(std::move(line), of_sender);
    }
}

// The key's id is part of the input, so that equal headers under two keys have unrelated digests.
std::string_view digest_of_lines(const Context& context, const IdempotencyKey& key,
                                 std::vector<std::string> lines, std::size_t digits) {
    const std::string hex =
        idempotency::key_digest({}, key.digest.raw(), sorted_lines(std::move(lines))).hex();
    return context.arena->copy(std::string_view(hex).substr(0, digits));
}

}  // namespace

void add_header_digests(const Context& context, IdempotencyKey& key) {
    const bool compares_sender = context.idempotency_settings()->compares_credentials() &&
                                 !idempotency::contains_random_uuid(key.text);
    std::vector<std::string> all;
    std::vector<std::string> sender;
    for_each_remaining_field(context, [&](std::string line, bool of_sender) {
        if (compares_sender && of_sender) sender.push_back(line);
        all.push_back(std::move(line));
    });

    key.headers = digest_of_lines(context, key, std::move(all), kHeadersDigits);
    if (compares_sender) key.sender = digest_of_lines(context, key, std::move(sender), kSenderDigits);
}

std::string sender_field_names(const Context& context) {
    constexpr std::size_t kBytesMax = 256;
    std::string names;
    bool cut = false;
    for_each_remaining_field(context, [&](const std::string& line, bool of_sender) {
        if (!of_sender) return;
        const std::string_view name = std::string_view(line).substr(0, line.find(':'));
        cut = cut || names.size() + name.size() > kBytesMax;
        if (!cut) names.append(", ").append(name);
    });
    return cut ? names + ", and others" : names;
}

}  // namespace outrider::filters
