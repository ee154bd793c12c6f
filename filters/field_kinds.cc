#include "filters/field_kinds.h"

#include <algorithm>
#include <optional>

#include "base/bytes.h"
#include "base/http/message.h"
#include "config/text/credentials.h"
#include "filters/name_cache.h"

namespace outrider::filters {
namespace {

struct FieldRow {
    FieldKind kind;
    // Spaces separate the names. "name*" matches a prefix, and "*name*" matches anywhere.
    std::string_view patterns;
};

// The first matching row wins. look_up_field() checks for credentials and other address headers before it
// reads this table.
constexpr FieldRow kFieldTable[] = {
    {.kind = FieldKind::kAddress, .patterns = "x-forwarded-for forwarded"},
    // These hold the request target from before a rewrite, so they count as content. This row must precede
    // the row for x-envoy-*, which also matches them.
    {.kind = FieldKind::kContent, .patterns = "x-envoy-original-*"},
    // Tracing libraries send these.
    {.kind = FieldKind::kTrace,
     .patterns = "traceparent tracestate traceresponse b3 x-b3-* ot-tracer-* sentry-trace uber-trace-id "
                 "elastic-apm-traceparent x-datadog-trace-id x-datadog-parent-id x-datadog-sampling-priority "
                 "x-datadog-tags x-datadog-origin newrelic x-newrelic-transaction sw8 x-dynatrace "
                 "x-instana-t x-instana-s grpc-trace-bin x-ot-span-context request-id x-correlation-id "
                 "x-client-request-id x-ms-client-request-id"},
    // Load balancers add these.
    {.kind = FieldKind::kTrace,
     .patterns = "x-request-id x-request-start x-queue-start x-amzn-trace-id x-amz-cf-id "
                 "x-cloud-trace-context x-azure-ref x-appgw-trace-id cf-ray fly-request-id "
                 "x-kong-request-id x-client-trace-id x-varnish"},
    // These resemble the trace headers, but some of them can name a tenant.
    {.kind = FieldKind::kNote,
     .patterns = "baggage *request-id* *requestid* *correlation* *trace-id* *traceid* *trace-context* "
                 "*traceparent* *span-context* *newrelic* x-datadog-* x-dynatrace* x-instana-*"},
    // Clients count their attempts in these.
    {.kind = FieldKind::kNote,
     .patterns = "x-stainless-retry-count x-retry-count retry-count x-retry-attempt retry-attempt amz-sdk-*"},
    // Firefox sends a different priority (RFC 9218) for a click than for a script's retry.
    {.kind = FieldKind::kNote, .patterns = "priority"},
    // Envoy, Azure, Varnish, Heroku, Fastly and Vercel add these.
    {.kind = FieldKind::kNote,
     .patterns = "x-envoy-* x-arr-log-id x-azure-ref* x-varnish* connect-time total-route-time x-timer "
                 "x-vercel-id"},
};

bool fits_field_pattern(std::string_view name, std::string_view pattern) {
    if (!pattern.ends_with('*')) return name == pattern;
    pattern.remove_suffix(1);
    if (!pattern.starts_with('*')) return name.starts_with(pattern);
    return name.find(pattern.substr(1)) != std::string_view::npos;
}

FieldKind look_up_field(std::string_view name) {
    if (config::identifies_caller(name))
        return config::varies_per_request(name) ? FieldKind::kVaryingCredential : FieldKind::kCredential;
    if (http::is_client_address_field(name)) return FieldKind::kAddress;

    const std::string lower_name = to_lower(name);
    for (const FieldRow& row : kFieldTable) {
        for (std::string_view rest = row.patterns; !rest.empty();) {
            if (fits_field_pattern(lower_name, take_until(rest, ' '))) return row.kind;
        }
    }
    return config::names_account(name) ? FieldKind::kAccount : FieldKind::kContent;
}

std::string_view without_quotes(std::string_view text) {
    const bool quoted = text.size() >= 2 && text.front() == '"' && text.back() == '"';
    return quoted ? text.substr(1, text.size() - 2) : text;
}

// RFC 7239 section 6 allows an address, "unknown" or an obfuscated name, each with a port.
bool is_forwarded_node(std::string_view text) {
    return std::ranges::all_of(without_quotes(text), [](char c) {
        return ascii_letter(c) || ascii_digit(c) ||
               std::string_view(".:[]_-").find(c) != std::string_view::npos;
    });
}

struct ClientCertPair {
    std::string_view key;        // may begin with whitespace
    std::string_view value;      // includes its quotes
    std::string_view separator;  // empty at the end
};

// Removes the first key=value pair and its separator from an X-Forwarded-Client-Cert value. Returns nullopt
// if the pair is malformed. A quoted value may contain separators, and a backslash escapes its next byte.
std::optional<ClientCertPair> take_client_cert_pair(std::string_view& rest) {
    const std::size_t equals = rest.find_first_of("=,;\"");
    if (equals == std::string_view::npos || rest[equals] != '=') return std::nullopt;

    const std::size_t begin = equals + 1;
    std::size_t end = std::min(rest.find_first_of(",;\"", begin), rest.size());
    if (rest.substr(begin).starts_with('"')) {
        ++end;
        while (end < rest.size() && rest[end] != '"')
            end += rest[end] == '\\' ? 2U : 1U;
        if (end >= rest.size()) return std::nullopt;
        ++end;
    }

    const ClientCertPair pair{rest.substr(0, equals), rest.substr(begin, end - begin), rest.substr(end, 1)};
    if (!pair.separator.empty() && pair.separator != "," && pair.separator != ";") return std::nullopt;
    rest.remove_prefix(end + pair.separator.size());
    return pair;
}

bool is_spiffe_uri(const ClientCertPair& pair) {
    return iequals(trim_ows(pair.key), "URI") && without_quotes(pair.value).starts_with("spiffe://");
}

}  // namespace

FieldKind field_kind(std::string_view name) {
    return cached_by_name<look_up_field>(name);
}

bool is_for_every_client(std::string_view field_name) {
    constexpr std::string_view kWithheld[] = {
        "Set-Cookie", "Set-Cookie2",
        // These describe the body.
        "Content-Digest", "Content-Disposition", "Content-Encoding", "Content-Length", "Content-Location",
        "Content-MD5", "Content-Range", "Digest", "ETag", "Last-Modified", "Repr-Digest", "Signature",
        "Signature-Input", "Trailer",
        // These count the rows of all clients.
        "X-ClickHouse-Progress", "X-ClickHouse-Summary",
        // The batched call was sent with the headers of just one of its requests. Like the trace headers,
        // these headers echo values from that one request.
        "Baggage", "X-ClickHouse-Query-Id",
        // InfluxDB quotes a rejected line in this header.
        "X-Influxdb-Error"};
    return field_kind(field_name) != FieldKind::kTrace &&
           std::none_of(std::begin(kWithheld), std::end(kWithheld),
                        [&](std::string_view name) { return iequals(name, field_name); });
}

std::string_view bare_address(std::string_view address) {
    address = without_quotes(address);
    if (address.starts_with('[')) return address.substr(1, address.find(']') - 1);
    // CloudFront appends the port to all eight groups of an IPv6 address, without brackets.
    const auto colons = std::ranges::count(address, ':');
    return colons == 1 || colons == 8 ? address.substr(0, address.rfind(':')) : address;
}

ForwardedParts split_forwarded(std::string_view value) {
    constexpr std::string_view kFor = "for=";
    ForwardedParts parts;
    while (!value.empty()) {
        const std::size_t end = std::min(value.find_first_of(",;"), value.size());
        const std::string_view pair = trim_ows(value.substr(0, end));
        if (iequals(pair.substr(0, kFor.size()), kFor) && is_forwarded_node(pair.substr(kFor.size()))) {
            parts.addresses.append(bare_address(pair.substr(kFor.size()))).append(",");
            parts.rest.append(kFor);
        } else if (std::ranges::count(pair, '"') % 2 == 0 && pair.find('\\') == std::string_view::npos) {
            parts.rest.append(pair);
        } else {
            // The quotes are unbalanced or escaped, so the separator may be inside a quoted string. Stop
            // parsing, and keep the remainder unchanged.
            parts.rest.append(value);
            break;
        }
        parts.rest.append(value.substr(end, 1));
        value.remove_prefix(std::min(end + 1, value.size()));
    }
    return parts;
}

std::string without_workload_hashes(std::string_view value) {
    std::string result;
    std::string element;
    std::string element_without_hash;
    bool names_workload = false;
    for (std::string_view rest = value; !rest.empty();) {
        const std::optional<ClientCertPair> pair = take_client_cert_pair(rest);
        if (!pair) return std::string(value);
        const std::string_view kept = iequals(trim_ows(pair->key), "Hash") ? "" : pair->value;
        element.append(pair->key).append("=").append(pair->value).append(pair->separator);
        element_without_hash.append(pair->key).append("=").append(kept).append(pair->separator);
        names_workload |= is_spiffe_uri(*pair);
        if (pair->separator == ";" && !rest.empty()) continue;

        result += names_workload ? element_without_hash : element;
        element.clear();
        element_without_hash.clear();
        names_workload = false;
    }
    return result;
}

}  // namespace outrider::filters
