#include "filters/idempotency/header_digests.h"

#include <algorithm>
#include <span>
#include <vector>

#include "base/bytes.h"
#include "base/contains.h"
#include "filters/idempotency/content.h"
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
        return contains(whole, name) ||
               std::ranges::any_of(prefixes,
                                   [&](std::string_view start) { return name.starts_with(start); }) ||
               std::ranges::any_of(parts,
                                   [&](std::string_view part) { return name.find(part) != name.npos; });
    }
};

// These count or time an attempt, or describe its way to the sidecar. field_kind() knows those for tracing.
constexpr std::string_view kAttemptNames[] = {"cdn-loop",
                                              "cf-ipcountry",
                                              "cf-visitor",
                                              "early-data",
                                              "fly-region",
                                              "forwarded",
                                              "max-forwards",
                                              "x-forwarded-by",
                                              "x-forwarded-host",
                                              "x-forwarded-port",
                                              "x-forwarded-proto",
                                              "x-forwarded-scheme",
                                              "x-forwarded-ssl",
                                              "x-forwarded-server",
                                              "x-goog-api-client",
                                              "x-original-forwarded-for",
                                              "x-azure-clientip",
                                              "x-azure-socketip",
                                              "cloudfront-forwarded-proto"};
constexpr std::string_view kAttemptPrefixes[] = {"cloudfront-viewer-", "x-amzn-tls-", "x-stainless-"};
constexpr std::string_view kAttemptParts[] = {"attempt", "deadline", "retry", "telemetry", "timeout"};
constexpr HeaderNames kAttemptHeaders{kAttemptNames, kAttemptPrefixes, kAttemptParts};

// These may differ between attempts too, and identify no caller. But a service may reject a request for them.
constexpr std::string_view kCorrectableNames[] = {"user-agent",
                                                  "accept",
                                                  "accept-encoding",
                                                  "accept-language",
                                                  "accept-charset",
                                                  "cache-control",
                                                  "pragma",
                                                  "referer",
                                                  "date",
                                                  "x-date",
                                                  "grpc-accept-encoding",
                                                  "dpop",
                                                  "x-amz-date",
                                                  "x-goog-date",
                                                  "x-ms-date"};
constexpr std::string_view kCorrectablePrefixes[] = {"sec-ch-", "sec-fetch-"};
constexpr std::string_view kCorrectableParts[] = {"nonce", "timestamp"};
constexpr HeaderNames kCorrectableHeaders{kCorrectableNames, kCorrectablePrefixes, kCorrectableParts};

bool is_scoped_by_credentials(const Context& context) {
    return contains(context.idempotency_settings()->scope, config::Selector::Kind::kCredentials,
                    &config::Selector::kind);
}

// Calls `visit` with a line "name: value" for each header that IdempotencyKey::headers covers. `of_sender`
// says whether the header may identify the caller.
void for_each_remaining_field(const Context& context,
                              FunctionRef<void(std::string line, bool of_sender)> visit) {
    const auto has_credential = [&context] {
        return !context.caller.empty() ||
               std::ranges::any_of(context.edits.received_fields(), [&](const http::FieldRef& field) {
                   return is_compared_credential(context, field);
               });
    };
    for_each_content_field(context, [&](const ContentField& field) {
        // The key's id has the credentials already.
        const bool in_id = field.kind == FieldKind::kCredential && is_scoped_by_credentials(context);
        if (in_id || field.kind == FieldKind::kAddress) return;
        if (context.idempotency_settings()->key_in_field(field.name)) return;

        std::string line = to_lower(field.name);
        const bool is_signature = field.kind == FieldKind::kVaryingCredential;
        const bool is_correctable = !is_signature && kCorrectableHeaders.has(line);
        if (!is_signature && !is_correctable && kAttemptHeaders.has(line)) return;
        line.append(": ").append(field.value);
        visit(std::move(line), is_signature ? !has_credential() : !is_correctable);
    });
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
    const bool compares_sender =
        is_scoped_by_credentials(context) && !idempotency::contains_random_uuid(key.text);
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
