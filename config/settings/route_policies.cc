#include "config/settings/route_policies.h"

namespace outrider::config {
namespace {

constexpr Choice<BatchFormat> kBatchFormats[] = {
    {"lines", BatchFormat::kLines},          {"influx", BatchFormat::kInflux},
    {"json-field", BatchFormat::kJsonField}, {"json-array", BatchFormat::kJsonArray},
    {"ndjson", BatchFormat::kNdjson},        {"json-rpc", BatchFormat::kJsonRpc}};

// The empty pointer names the whole document (RFC 6901 section 5).
Result<std::string> parse_results_pointer(std::string_view text) {
    if (text.empty()) return std::string();
    return parse_json_pointer(text);
}

void describe_backoff(FieldVisitor& v, RetrySettings& s) {
    v.field("base", s.backoff_base, {0s, 5min},
            {.doc = "The upper bound of the first wait. The actual wait is a random time between 0 and the "
                    "bound. Must not exceed `max`."});
    v.field("max", s.backoff_max, {0s, 5min},
            {.doc = "The bound doubles with each further retry, up to this maximum."});
}

void describe_budget(FieldVisitor& v, RetrySettings& s) {
    v.field("ratio", s.budget_ratio, {0, 1},
            {.doc = "The allowed retries, as a fraction of the requests in the last second. With 0.2, "
                    "retries add at most 20% to the load."});
    v.field("min_per_second", s.budget_min_per_second, {0, 1000},
            {.doc = "The number of retries per second that the budget always allows, across the whole "
                    "process. Raise it for low-traffic routes, where `ratio` alone would allow none."});
}

}  // namespace

void describe(FieldVisitor& v, RetrySettings& s) {
    const bool retries = s.attempts > 1;
    std::vector<std::string> conditions = conditions_of(s.on);
    v.field("attempts", s.attempts, {1, 10},
            {.doc = "The maximum number of attempts, **including the first one**, so 3 allows two retries. "
                    "More attempts ride out longer failures, but multiply the load on an overloaded "
                    "upstream. If several hops retry, their attempts multiply too."});
    v.field("per_try_timeout", s.per_try_timeout, {0s, 30 * 24h},
            {.shown = retries,
             .doc = "The timeout for a single attempt of a request that is safe to retry, or `\"0s\"` for "
                    "none. It must not exceed the route's `timeout`. **It can [cause an "
                    "outage](../timeouts.md#how-per_try_timeout-can-cause-an-outage) if your server keeps "
                    "working on an aborted attempt.**"});
    v.list("on", conditions, parse_retry_condition, kRetryConditions,
           {.values = "[retry conditions](retry.md#retry-conditions)",
            .read_by_rule = true,
            .doc = "The failures to retry. **Your list replaces the whole default.** Add only statuses for "
                   "which a retry can succeed. `\"5xx\"` includes errors that usually recur, such as 500 and "
                   "501, and retrying those only adds load."});
    v.group("backoff", s, describe_backoff,
            {.inlined = true,
             .shown = retries,
             .doc = "The [wait before each retry](retry.md#exponential-backoff-backoff). A longer wait "
                    "gives the upstream time to recover, and a shorter one keeps the client's latency low."});
    v.group(
        "budget", s, describe_budget,
        {.inlined = true,
         .shown = retries,
         .doc =
             "The [retry budget](retry.md#retry-budget-budget) of the route. When it is used up, "
             "failed requests are not retried. Retries within the budget can still overload a busy server."});
    v.field("max_body", s.max_body, {Bytes{0}, Bytes{kMiB}},
            {.doc = "How much of a request body Outrider keeps in memory [for a "
                    "retry](../timeouts.md#retries). Each in-flight request can use this much."});
}

void describe(FieldVisitor& v, RateLimitSettings& s) {
    v.field("rate", s.rate, {0.001, 1'000'000},
            {.required = "rate = 100",
             .doc = "The sustained rate in requests per second. Fractions are allowed."});
    v.field("burst", s.burst, {1, 1'000'000},
            {.unset = "`rate`, rounded up",
             .doc = "How many requests may pass at once after a quiet period. A larger value tolerates "
                    "natural bursts, but the whole burst reaches the upstream at the same moment."});
    v.field("key", s.key, parse_rate_key,
            {.unset = "none",
             .values = "`header:NAME`, `source`, `caller`",
             .doc = "Applies the limit separately to each value of a header, each client address (`source`) "
                    "or each [mTLS identity](../tls.md#authorizing-callers) (`caller`), instead of to "
                    "the route as a whole. A client that controls the header can choose its own bucket, so "
                    "use a header that a trusted proxy has verified."});
    v.field("max_keys", s.max_keys, {1, 1'000'000},
            {.shown = s.key.has_value(),
             .doc = "The maximum number of buckets. While that many are in use, all other keys share one "
                    "bucket, which limits the memory that made-up keys can consume. Only with `key`."});
}

void describe(FieldVisitor& v, FaultSettings& s) {
    v.field("percent", s.percent, {0, 100},
            {.doc = "The percentage of requests to inject the fault into. Fractions are allowed, and 0 "
                    "disables the fault."});
    v.field("delay", s.delay, {0s, 5min}, {.doc = "How long to delay the request."});
    v.field(
        "abort", s.abort, {400, 599},
        {.unset = "none",
         .doc =
             "The status code that the client gets after the `delay`, instead of the cluster's response."});
}

void describe(FieldVisitor& v, BatchSettings& s) {
    v.field("format", s.format, kBatchFormats,
            {.required = "format = \"lines\"",
             .doc = "The [format](../batching.md#formats) of a batched call and its response. Use `lines` "
                    "and `influx` only if the clients trust each other and every row is self-contained, with "
                    "no header row in the body."});
    v.field("path", s.path, parse_path,
            {.unset = "the request's path",
             .values = "a path",
             .doc = "The path of your service's bulk endpoint, which receives batched calls as POST "
                    "requests. `rewrite.prefix` does not apply to it. Requires `match.path`."});
    v.list("queries", s.queries, parse_any_text, {1, 256},
           {.unset = "any; with `lines`, only requests without a query string",
            .values = "query strings, without the `?`",
            .doc = "Batches only the requests that have one of these query strings, such as `\"query=INSERT "
                   "INTO events FORMAT JSONEachRow\"`. Parameters are compared after decoding, in any order. "
                   "A request with an extra parameter is sent on its own."});
    v.list("ignore_query", s.ignore_query, parse_any_text, {1, 16},
           {.unset = "none",
            .values = "query parameter names",
            .doc = "Query parameters that only identify a request, such as `\"query_id\"`. Outrider ignores "
                   "them when it compares requests, and omits them from a batched call."});
    v.field("items", s.items, parse_json_pointer,
            {.unset = "none",
             .values = "a JSON pointer",
             .doc = "The location of the array of items in a request, such as `\"/instances\"`. A single "
                    "string there counts as one item. Required with `json-field`."});
    // With json-field, the empty string is a value, which a printer must not omit.
    v.field("results", s.results, parse_results_pointer,
            {.unset = s.format == BatchFormat::kJsonField ? "" : "none",
             .values = "a JSON pointer",
             .doc = "The location of the response array that has one result per item, such as "
                    "`\"/predictions\"`. Use `\"\"` if the whole response is that array. Required with "
                    "`json-field`."});
    v.field("renumber", s.renumber, parse_member_name,
            {.unset = "none",
             .values = "a JSON field name",
             .doc = "The field of a result that holds the position of its item, such as `\"index\"`. "
                    "Outrider uses it to match results to items, and renumbers it from 0 for each client. "
                    "Only with `json-field`."});
    v.field("envelope", s.envelope,
            {.shown = s.format == BatchFormat::kJsonArray || s.format == BatchFormat::kNdjson,
             .doc = "Lets each request have its own status. With `true`, each element of the response has "
                    "the form `{\"status\": 201, \"headers\": {\"Location\": \"/7\"}, \"body\": …}`. With "
                    "`false`, each element is just a body, and gets the status of the batched call. Only "
                    "with `json-array` and `ndjson`."});
    v.field("atomic", s.atomic,
            {.doc = "Declares that resending a rejected call cannot store an item twice. Set it only if the "
                    "server stores a call completely or not at all, or overwrites resent items. **Any other "
                    "server would store items twice** when Outrider [isolates a bad "
                    "item](../batching.md#when-a-batched-call-fails)."});
    v.field(
        "max_items", s.max_items, {1, 10'000},
        {.doc = "The maximum number of items in a batched call. Depending on the format, an item is a "
                "request, a line, or an element of `items`. A request with more items is sent on its own."});
    v.field("max_bytes", s.max_bytes, {Bytes{kKiB}, Bytes{16 * kMiB}},
            {.doc = "The maximum body size of a batched call. A larger request is sent on its own, except "
                    "with `json-array` and `ndjson`, where it gets 413."});
    v.optional_field(
        "max_in_flight", s.max_in_flight,
        {.unset =
             "unset: 1, or [up to 4](../batching.md#when-a-call-is-sent) when a call is slow or rejected",
         .doc = "A hard limit on concurrent batched calls per usable endpoint, counted separately for each "
                "set of requests that may share a call. With 1, one slow call blocks all the others. With "
                "more, batches get smaller, and concurrent calls can deadlock on the rows that they write."},
        Range<std::uint32_t>{1, 1024});
    v.field("linger", s.linger, {0s, 1s},
            {.doc = "How long a request waits for others to join its batch, unless the batch is already "
                    "full. Lingering makes batches larger, but adds latency for every client."});
}

}  // namespace outrider::config
