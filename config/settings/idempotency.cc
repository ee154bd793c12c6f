#include "config/settings/idempotency.h"

namespace outrider::config {
namespace {

constexpr Choice<KeyMode> kKeyModes[] = {
    {"request", KeyMode::kRequest}, {"webhook", KeyMode::kWebhook}, {"content", KeyMode::kContent}};

constexpr Choice<InFlightPolicy> kInFlights[] = {{"wait", InFlightPolicy::kWait},
                                                 {"conflict", InFlightPolicy::kConflict}};

constexpr Choice<OnStoreError> kOnStoreErrors[] = {{"reject", OnStoreError::kReject},
                                                   {"forward", OnStoreError::kForward}};

constexpr Choice<OnUnknown> kOnUnknowns[] = {{"reject", OnUnknown::kReject},
                                             {"reexecute", OnUnknown::kReexecute},
                                             {"exactly-once", OnUnknown::kExactlyOnce}};

constexpr Choice<StoreKind> kStoreKinds[] = {{"memory", StoreKind::kMemory},
                                             {"log", StoreKind::kLog},
                                             {"redis", StoreKind::kRedis},
                                             {"postgres", StoreKind::kPostgres}};

constexpr Choice<SyncMode> kSyncModes[] = {{"group", SyncMode::kGroup}, {"none", SyncMode::kNone}};

// These two functions parse a store's `url`, and give a more helpful error for a URL of the wrong type. That
// happens in two cases: `kind` contradicts the URL, or the URL has an unknown scheme, which makes `kind`
// default to "redis". The errors never quote the URL, because it can contain a password.
Result<RedisUrl> parse_redis_store_url(std::string_view text) {
    Result<RedisUrl> url = parse_redis_url(text);
    if (url || text.find("redis") < text.find(':')) return url;
    if (has_postgres_scheme(text))
        return Error{"is a PostgreSQL URL; set kind = \"postgres\", or remove `kind`"};
    return Error{"expected a URL that starts with postgres://, redis:// or rediss://"};
}

Result<PostgresUrl> parse_postgres_store_url(std::string_view text) {
    if (parse_redis_url(text)) return Error{"is a Redis URL; set kind = \"redis\", or remove `kind`"};
    return parse_postgres_url(text);
}

}  // namespace

void describe(FieldVisitor& v, LookupSettings& s) {
    v.field("path", s.path, parse_lookup_path,
            {.required = "path = \"/orders?reference={json:/reference}\"",
             .values = "a path and query with at least one placeholder",
             .doc = "The target of the GET, as your service expects it. `{json:POINTER}`, `{form:NAME}`, "
                    "`{query:NAME}`, `{header:NAME}`, `{key}` and the `{NAME}` placeholders of `match.path` "
                    "stand for the request's values."});
    v.field("list", s.list, parse_list_pointer,
            {.unset = "unset: the GET returns one document, or 404",
             .values = "a JSON pointer, or `\"\"` for the whole response",
             .given = &s.list_given,
             .doc = "Where the response has its array of results."});
    Entries match;
    for (const auto& [pointer, value] : s.match)
        match.emplace_back(pointer, to_string(value));
    v.map(
        "match", match, MapKind::kStrings,
        {.unset = "required",
         .values = "a table of 1 to 8 JSON pointers and strings",
         .doc =
             "The values that the result must have, compared as text. They may contain the same "
             "placeholders as `path`. If your handler writes its row first, include the row's final state."});
    v.optional_field("after", s.after,
                     {.unset = "unset: nothing is executed again",
                      .doc = "How long your service can still commit a request that it has lost. A request "
                             "that is absent after this time is **executed again**. Read [what you "
                             "promise](../lookup.md#what-after-promises) first."},
                     Range<Duration>{1s, 1h});
}

void describe(FieldVisitor& v, IdempotencySettings& s) {
    v.list("key", s.key, parse_key_part, {1, 4},
           {.unset = "unset: `Idempotency-Key`, or else `X-Idempotency-Key`",
            .values = "sources: `header:NAME`, `query:NAME`, `json:POINTER`",
            .given = &s.key_given,
            .doc = "[Where to read the idempotency key](../webhooks.md#configure-the-event-id). Several "
                   "values are combined into one key, and each must be 1 to 255 bytes long. `json:/id` is a "
                   "JSON pointer (RFC 6901) to a string or number in the body. `Host` and message framing "
                   "headers are not allowed."});
    v.field("header", s.header, parse_key_header,
            {.unset = "none",
             .values = "a header name",
             .doc = "A custom header for the idempotency key. `header = \"NAME\"` is short for `key = "
                    "[\"header:NAME\"]`."});
    v.field("mode", s.mode, kKeyModes,
            {.doc = "How Outrider recognizes duplicates. `request` is for clients that retry a request byte "
                    "for byte, [`webhook`](../webhooks.md) for event deliveries, and "
                    "[`content`](../duplicates.md) also identifies a POST without a key by its content."});
    v.field("require", s.require,
            {.doc = "With `true`, a request without an idempotency key gets 400. With `false`, it is "
                    "forwarded without protection. A PUT or DELETE needs a key only if `methods` lists it."});
    v.field("enforce", s.enforce,
            {.doc = "With `false`, the route is [on trial](../trial.md): **every request is forwarded,** and "
                    "Outrider only reports what it would have replayed or rejected."});
    v.list(
        "methods", s.methods, parse_keyed_method, {1, 64},
        {.unset = "unset: POST and PATCH; with a key in one header, also PUT and DELETE",
         .values = "HTTP methods",
         .given = &s.methods_given,
         .doc =
             "The methods to protect; other methods are forwarded without protection, even with a key. Your "
             "list replaces the default; see [PUT and DELETE](../idempotency-rules.md#put-and-delete). "
             "Listing a safe method, such as GET, only wastes space in the store, and causes a warning."});
    v.list("scope", s.scope, parse_scope_entry, {0, 8},
           {.values = "entries: `credentials`, `header:NAME`, `query:NAME`, `source`, `caller`",
            .doc = "The request values that **identify the caller**. A response is replayed only to a "
                   "request with the same values. Your list replaces the default. See [Key "
                   "scope](../idempotency-rules.md#key-scope-credentials-and-tenants)."});
    v.list("cookies", s.cookies, parse_cookie_name, {1, 16},
           {.unset = "all",
            .values = "cookie names",
            .doc = "The cookies that count as credentials, such as `[\"session\"]`. Other cookies may then "
                   "change between a request and its retry. If a request has none of the listed cookies, all "
                   "of its cookies count."});
    v.list(
        "ignore_headers", s.ignore_headers, parse_header_name, {1, 32},
        {.unset = "none",
         .values = "header names",
         .doc =
             "Headers that may change between a request and its retry, such as a client's attempt counter. "
             "Outrider leaves them out when it [compares a retry's "
             "headers](../idempotency-rules.md#other-headers), and in [content-based "
             "deduplication](../duplicates.md). Your service still receives them. "
             "**Never list a header that distinguishes your callers,** because they could get each other's "
             "responses. Credentials, the headers in `scope`, `Host`, `X-Forwarded-Host` and `Content-Type` "
             "cannot be ignored. Not for `mode = \"webhook\"`."});
    v.field("ttl", s.ttl, kKeyTtlRange,
            {.doc = "The TTL of an idempotency key: how long after the first request it expires. A later "
                    "retry is [executed again](../key-stores.md#set-the-ttl-of-idempotency-keys). With `mode "
                    "= \"content\"`, it counts from the response, and the default is 10s."});
    v.field("store", s.store, parse_name,
            {.required = "store = \"local\", a [store.local]",
             .values = "a store name",
             .doc = "The [key store](store.md) for this route."});
    v.field("previous_store", s.previous_store, parse_name,
            {.unset = "none",
             .values = "a store name",
             .doc = "The store that this route used before `store`, while you [move to another key "
                    "store](../move-key-store.md)."});
    // If the two stores have different default namespaces, print the empty one. The other one would apply to
    // both stores when the output is read again.
    const bool only_store_has_namespace =
        s.moves() && s.previous_namespace.empty() && !s.key_namespace.empty();
    v.field("namespace", only_store_has_namespace ? s.previous_namespace : s.key_namespace,
            parse_optional_node_name,
            {.unset = "`node.service` with `redis` and `postgres`; otherwise empty",
             .values = "up to 253 letters, digits, `_`, `.`, `-`",
             .doc = "Routes and sidecars with the same store and namespace [share their "
                    "keys](../idempotency-rules.md#key-namespaces). An empty string selects the default."});
    v.field("in_flight", s.in_flight, kInFlights,
            {.doc = "What happens to a duplicate that arrives while the original request is still in flight. "
                    "With `wait`, it waits and gets the same response. With `conflict`, it gets 409 "
                    "immediately, and the client must retry later."});
    v.field("wait_timeout", s.wait_timeout, {1ms, 5min},
            {.doc = "How long a duplicate waits for the original request before it gets 409. If the route's "
                    "`timeout` expires first, it gets 504. Only with `in_flight = \"wait\"`. With `mode = "
                    "\"content\"`, the default is 5m."});
    v.field("max_request", s.max_request, {Bytes{0}, Bytes{16 * kMiB}},
            {.doc = "How much of a request body Outrider buffers before it forwards the request. A larger "
                    "body is [streamed](../idempotency-rules.md#large-uploads), and [cannot hold a `json:` "
                    "key](../idempotency-rules.md#keys-in-a-json-body). Each in-flight request with a key "
                    "can use this much memory. With `mode = \"webhook\"`, the default is 16MiB."});
    v.field(
        "max_response", s.max_response, {Bytes{0}, Bytes{16 * kMiB}},
        {.doc =
             "The largest response body to store. A larger response is forwarded but not stored, and retries "
             "get a 409 that says that the request completed. Must not exceed a quarter of the store's "
             "`max_memory`. With a `log` store, it also must not exceed 15MiB or 1/64 of `max_disk`."});
    v.field(
        "on_store_error", s.on_store_error, kOnStoreErrors,
        {.doc =
             "[Whether requests get 503](../key-stores.md#fail-open-or-fail-closed) while the store is "
             "unavailable or full. `forward` executes them **without protection**, and causes a warning."});
    v.field(
        "on_unknown", s.on_unknown, kOnUnknowns,
        {.shown = !s.webhook(),
         .doc = "[What happens to a retry](../idempotency.md#idempotency-policies) whose original request "
                "has an unknown outcome. `reject` returns 409. `reexecute` executes it, **possibly for the "
                "second time**, and causes a warning without `upstream_deduplicates`. `exactly-once` needs a "
                "`postgres` store and [a mark](../exactly-once.md), and implies `require`."});
    v.list("not_executed", s.not_executed, parse_not_executed, {0, 256},
           {.values = "entries: statuses from 300 to 599, `\"NNN+retry-after\"`, `\"4xx\"`, `\"5xx\"`, gRPC "
                      "status names",
            .numbers = true,
            .shown = !s.webhook(),
            .doc = "The statuses that mean that **the request had no effect**. They [release the "
                   "key](../idempotency-rules.md#which-responses-are-stored), so the next retry is executed. "
                   "Your service must not send them after an effect. Your list replaces the default."});
    v.field("policy_url", s.policy_url, parse_policy_url,
            {.values = "an `http` or `https` URL",
             .doc = "The URL of your published idempotency policy. Every error response about an idempotency "
                    "key links to it. If it is empty, the link is `urn:outrider:docs:idempotency`, which a "
                    "browser cannot open."});
    v.list(
        "record", s.record, parse_recorded_value, {1, 4},
        {.unset = "none",
         .values = "sources: `json:POINTER`, `form:NAME`, `query:NAME`, `header:NAME`",
         .doc = "The request values to [save for a "
                "review](../unknown-outcomes.md#record-what-identifies-a-request), "
                "if a key's outcome is unknown or its 5xx is stored. Each is cut to 128 bytes. Credentials "
                "are not allowed."});
    v.optional_table("lookup", s.lookup,
                     {.unset = "none",
                      .doc = "[Asks your service](../lookup.md) whether a POST with an unknown outcome took "
                             "effect. Requires `match.path`, and is never inherited."});
}

void describe(FieldVisitor& v, StoreSettings& s) {
    // The URL determines the default of `kind`. Without a URL, `kind` is required, so that nobody gets a
    // memory store by accident. Such a store loses its keys on a restart.
    if (const std::optional<std::string> text = v.peek("url"))
        s.kind = is_for_postgres(*text) ? StoreKind::kPostgres : StoreKind::kRedis;
    v.field("kind", s.kind, kStoreKinds,
            {.unset = "inferred from the scheme of `url`; required without `url`",
             .doc = "The [type of store](../key-stores.md#choose-a-key-store), which determines what "
                    "failures the keys survive and which sidecars share them."});
    const bool redis = s.kind == StoreKind::kRedis;
    const bool log = s.kind == StoreKind::kLog;
    const bool shared = is_shared(s.kind);
    const Notes url{
        .unset = "required with `redis` and `postgres`",
        .values = "a [PostgreSQL URL](store.md#postgresql-urls) or [Redis URL](store.md#redis-urls)",
        .shown = shared,
        .doc =
            "The address of the PostgreSQL database, of the Redis server, or of the Redis Sentinels that "
            "know the server."};
    if (s.kind == StoreKind::kPostgres) {
        v.field("url", s.postgres_url, parse_postgres_store_url, url);
    } else {
        v.field("url", s.url, parse_redis_store_url, url);
    }
    v.field("password_file", s.password_file, parse_file_path,
            {.unset = "the password in `url`",
             .values = "a path that contains a `/`",
             .shown = shared,
             .doc = "Only for `redis` and `postgres`. A file with the password, which overrides the one in "
                    "`url`. Outrider [rereads it](../retention.md#read-the-password-from-a-file), so the "
                    "password can rotate."});
    v.list("encryption_keys", s.encryption_keys, parse_secret, {1, 4},
           {.unset = "none: most responses are stored unencrypted",
            .values = "keys of 32 to 256 characters",
            .secret = true,
            .doc = "[Encrypts stored responses](../retention.md#encrypt-stored-responses) at rest. The first "
                   "key encrypts, and all keys can decrypt."});
    v.field("operation_timeout", s.operation_timeout, {1ms, 10s},
            {.shown = shared || log,
             .doc = "Not for `memory`. The timeout for each store operation; for `log`, the default is 10s. "
                    "A slower reply counts as a store failure, and the route's `on_store_error` applies. A "
                    "request with an idempotency key may wait this long twice. If the timeout is too short, "
                    "a brief slowdown of the server or disk causes errors."});
    v.field("connect_timeout", s.connect_timeout, {1ms, 1min},
            {.shown = shared,
             .doc = "Only for `redis` and `postgres`. The timeout for opening a connection. For PostgreSQL, "
                    "libpq applies it to each host, in whole seconds and with a minimum of 2 s. The "
                    "default is 5 s for a PostgreSQL URL with one host, so that a serverless database has "
                    "time to wake up."});
    v.field("max_connections", s.max_connections, {2, 64},
            {.shown = s.kind == StoreKind::kPostgres,
             .doc = "Only for `postgres`. The maximum number of connections that this sidecar opens. One of "
                    "them serves admin requests and deletes expired keys. The workers share the rest, which "
                    "are opened on demand."});
    v.field("prefix", s.prefix, parse_key_prefix,
            {.values = "up to 64 printable ASCII characters, without spaces",
             .shown = redis,
             .doc = "Only for `redis`. The prefix of every Redis key. Sidecars with the same prefix and "
                    "database share their idempotency keys, so give a test environment its own prefix."});
    v.field("ca", s.ca, parse_pem_path,
            {.unset = "the system's root certificates",
             .shown = redis,
             .doc = "Only for `redis` with TLS. The path to the root certificates that sign the certificates "
                    "of the servers and Sentinels. Outrider rereads the file every 5 s."});
    v.field("server_name", s.server_name, tls::parse_server_name,
            {.unset = "each server's host",
             .values = "a DNS name or IP address",
             .shown = redis,
             .doc = "Only for `redis` with TLS. The name that the certificate of every server and Sentinel "
                    "must contain."});
    v.field("sentinel_password", s.sentinel_password, parse_any_text,
            {.unset = "the user and password in `url`",
             .values = "any string",
             .secret = true,
             .shown = redis,
             .doc = "Only for `redis` with Sentinel. The Sentinels' `requirepass` password, if it differs "
                    "from the master's."});
    v.field(
        "wait_replicas", s.wait_replicas, {0, 16},
        {.shown = redis,
         .doc =
             "Only for `redis`. Outrider forwards a request only after this many [Redis "
             "replicas](../redis.md#redis-replication) have confirmed its key, within `operation_timeout`."});
    v.field(
        "accept_loss", s.accept_loss,
        {.shown = shared,
         .doc =
             "Only for `redis` and `postgres`. Accepts settings of [Redis](../redis.md#make-redis-durable) "
             "or [PostgreSQL](../postgres.md#failover-and-durability) that can lose keys, and silences the "
             "alert about them. **If a key is lost, its request is executed again on a retry.**"});
    v.field("path", s.path, parse_directory,
            {.unset = "required with `log`",
             .values = "a path that contains a `/`, such as `\"./keys\"`",
             .shown = log,
             .doc = "Only for `log`. The directory for the log, which Outrider creates. Each store needs its "
                    "own directory."});
    v.field("sync", s.sync, kSyncModes,
            {.shown = log,
             .doc = "Only for `log`. With `group`, a request waits until its key is synced to disk, and "
                    "concurrent requests share one sync. `none` does not wait, which is faster, but **the "
                    "newest keys are lost** if the machine crashes; this value causes a warning. With either "
                    "value, a crash of only the sidecar does not lose keys."});
    v.field("max_disk", s.max_disk, {Bytes{16 * kMiB}, Bytes{1024 * kGiB}},
            {.unset = "half of the disk space that would be free without the store",
             .shown = log,
             .doc = "Only for `log`. The [maximum disk space](../key-stores.md#size-the-key-store) for the "
                    "directory. **Set it when you use an `emptyDir` volume**, because the store cannot see "
                    "the volume's size limit."});
    v.field("max_memory", s.max_memory, {Bytes{kMiB}, Bytes{1024 * kGiB}},
            {.shown = !shared,
             .doc = "Only for `memory` and `log`. The [maximum memory](../key-stores.md#size-the-key-store) "
                    "for the store. The default is lower if the process has a [memory "
                    "limit](../limits.md#how-the-memory-limit-is-divided)."});
    v.field("max_waiting", s.max_waiting, {0, 1'000'000},
            {.doc = "The maximum number of duplicates, across the whole process, that may wait for their "
                    "original requests (`in_flight = \"wait\"`). Further duplicates get 409 immediately."});
}

}  // namespace outrider::config
