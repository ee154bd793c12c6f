// Implements the rules of [route.idempotency] and [store.NAME].
#include <algorithm>
#include <initializer_list>
#include <string>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "config/rules/rules.h"
#include "config/text/credentials.h"

namespace outrider::config {
namespace {

// RFC 9110 section 9.2.1.
bool is_safe_method(std::string_view method) {
    return method == "GET" || method == "HEAD" || method == "OPTIONS" || method == "TRACE";
}

void check_methods(TableReader& table, const std::vector<std::string>& methods) {
    for (std::size_t i = 0; i < methods.size(); ++i) {
        const auto before = methods.begin() + static_cast<std::ptrdiff_t>(i);
        if (std::find(methods.begin(), before, methods[i]) != before) {
            table.warning("methods", in_quotes(methods[i]) + " is listed twice");
        } else if (is_safe_method(methods[i])) {
            table.warning(
                "methods",
                methods[i] + " is safe to retry without a key; storing its responses only fills the store");
        }
    }
}

void warn_about_repeats(TableReader& table, std::string_view key, const std::vector<Selector>& list) {
    for (std::size_t i = 0; i < list.size(); ++i) {
        const auto same = [&](const Selector& other) {
            return other.kind == list[i].kind &&
                   (other.kind == Selector::Kind::kHeader ? iequals(other.name, list[i].name)
                                                          : other.name == list[i].name);
        };
        const auto before = list.begin() + static_cast<std::ptrdiff_t>(i);
        if (std::find_if(list.begin(), before, same) != before) {
            table.warning(key, in_quotes(to_string(list[i])) + " is listed twice");
        }
    }
}

void check_scope(TableReader& table, const IdempotencySettings& s) {
    if (s.scope.empty() && !s.webhook()) {
        table.warning("scope",
                      "is empty: all callers share their keys, so a caller that sends another caller's key "
                      "and request gets that caller's response");
    }
    warn_about_repeats(table, "scope", s.scope);
    const bool compared =
        std::count(s.scope.begin(), s.scope.end(), Selector{Selector::Kind::kCredentials}) != 0;
    if (table.valid("cookies") && !s.content() && (s.webhook() || !compared))
        table.warning("cookies", "has no effect: this route's mode or scope compares no credentials");
}

void apply_key_rules(TableReader& table, IdempotencySettings& s) {
    if (table.has("header") && table.has("key")) {
        table.error("header", "cannot be combined with key; list \"header:NAME\" in key instead");
    } else if (table.valid("header")) {
        s.key = {{Selector::Kind::kHeader, std::exchange(s.header, {})}};
    }
    warn_about_repeats(table, "key", s.key);
}

void apply_webhook_rules(TableReader& table, IdempotencySettings& s) {
    const auto refuse = [&](const char* key, const char* because) {
        table.error(key, std::string("cannot be used with mode = \"webhook\": ") + because);
    };
    if (table.has("not_executed")) refuse("not_executed", "every status other than 2xx frees the key");
    if (table.has("on_unknown")) refuse("on_unknown", "a delivery that was cut frees its key by itself");
    if (s.in_flight == InFlightPolicy::kConflict)
        refuse("in_flight", "a genuine delivery must wait while a forged one is in flight");
    if (!table.has("key") && !table.has("header")) {
        table.warning("mode",
                      "without key or header the key is Idempotency-Key, which few senders of webhooks use; "
                      "say where the event's id is, for example key = [\"json:/id\"]");
    }
    // A sender cannot make its events smaller, so the default is the largest value.
    if (!table.has("max_request")) s.max_request = Bytes{16 * kMiB};
}

// Only the operator knows whether a certificate or an unfamiliar field stands for one person.
void check_person(TableReader& table, const std::vector<Selector>& scope) {
    const auto may_be_personal = [](const Selector& entry) {
        return can_name_person(entry) && !names_group(entry);
    };
    const std::string advice =
        "equal requests of two people may become one; name what identifies one person, such as "
        "cookies = [\"sessionid\"] or scope = [\"header:Authorization\"]";
    if (std::none_of(scope.begin(), scope.end(), may_be_personal)) {
        table.error("mode", "\"content\" must tell people apart, or " + advice);
    } else if (std::none_of(scope.begin(), scope.end(), is_personal)) {
        table.warning("scope", "if several people share these values, " + advice);
    }
}

void check_ignored_headers(TableReader& table, const IdempotencySettings& s) {
    if (!s.ignore_headers.empty() && !s.content()) {
        table.error("ignore_headers", "requires mode = \"content\"; no other mode compares these fields");
        return;
    }
    for (const std::string& name : s.ignore_headers) {
        const bool in_scope = std::ranges::any_of(s.scope, [&](const Selector& entry) {
            return entry.kind == Selector::Kind::kHeader && iequals(entry.name, name);
        });
        if (in_scope || (identifies_caller(name) && !varies_per_request(name))) {
            table.error("ignore_headers", name + " tells people apart, so it always counts; remove it");
        } else if (iequals(name, "Host") || iequals(name, "X-Forwarded-Host") ||
                   iequals(name, "Content-Type")) {
            table.error("ignore_headers",
                        name + " says what a request means, so it always counts; remove it");
        } else if (identifies_caller(name)) {
            table.warning("ignore_headers",
                          "a copy with a wrong " + name + " gets the response of the first request");
        }
    }
}

void apply_content_rules(TableReader& table, IdempotencySettings& s) {
    const auto refuse = [&](const char* key, const char* because) {
        table.error(key, std::string("cannot be used with mode = \"content\": ") + because);
    };
    if (s.require) refuse("require", "a request without a key is its own key");
    if (s.on_unknown == OnUnknown::kFence) refuse("on_unknown", "\"fence\" requires a key from the client");
    if (!s.key_has_syntax()) refuse("key", "a client's own key must be in one header field");
    if (std::count(s.methods.begin(), s.methods.end(), "POST") == 0)
        refuse("methods", "this mode covers only POST, and the list lacks POST");
    if (!table.has("cookies") && !table.invalid("scope")) check_person(table, s.scope);
    if (std::count(s.cookies.begin(), s.cookies.end(), "SESSION_COOKIE") != 0)
        table.warning("cookies", "SESSION_COOKIE is a placeholder; name the application's session cookie");
    if (!table.has("window")) s.window = 10s;
    // A browser does not retry a 409, so a copy waits as long as it may.
    if (!table.has("wait_timeout")) s.wait_timeout = 5min;
}

// Servers and their libraries send these statuses while a handler is at work, or after it has failed.
bool may_follow_an_effect(const std::string& status) {
    constexpr std::string_view kRisky[] = {"4xx",
                                           "408",
                                           "409",
                                           "5xx",
                                           "500",
                                           "502",
                                           "503",
                                           "504",
                                           "CANCELLED",
                                           "UNKNOWN",
                                           "DEADLINE_EXCEEDED",
                                           "ALREADY_EXISTS",
                                           "INTERNAL",
                                           "UNAVAILABLE",
                                           "DATA_LOSS"};
    return std::find(std::begin(kRisky), std::end(kRisky), status) != std::end(kRisky);
}

// Warns when a setting weakens the promise of at most one execution for each key.
void warn_about_guarantees(TableReader& table, const IdempotencySettings& s) {
    if (s.on_store_error == OnStoreError::kForward) {
        table.warning(
            "on_store_error",
            "with \"forward\" keys do not protect while the store fails: a retry may then be executed again");
    }
    if (s.on_unknown == OnUnknown::kReexecute) {
        table.warning("on_unknown",
                      "with \"reexecute\" a request may be executed twice: if the first outcome is lost, the "
                      "next retry is executed again");
    }
    const auto risky = std::find_if(s.not_executed.begin(), s.not_executed.end(), may_follow_an_effect);
    if (risky != s.not_executed.end()) {
        table.warning("not_executed",
                      "with " + in_quotes(*risky) +
                          " a request may be executed twice: such a response can come after the request took "
                          "effect, and the next retry is executed again");
    }
}

// A key of another kind has no effect, so the file would not do what its author meant.
void refuse_foreign(TableReader& table, StoreKind kind) {
    const auto refuse = [&](const char* kinds, std::initializer_list<const char*> keys) {
        for (const char* key : keys) {
            if (table.has(key)) table.error(key, "only for kind = " + std::string(kinds));
        }
    };
    if (is_shared(kind)) refuse("\"memory\" or \"log\"", {"max_memory"});
    if (kind != StoreKind::kLog) refuse("\"log\"", {"path", "sync", "max_disk"});
    if (!is_shared(kind))
        refuse("\"redis\" or \"postgres\"", {"url", "password_file", "operation_timeout", "connect_timeout"});
    if (kind != StoreKind::kPostgres) refuse("\"postgres\"", {"max_connections"});
    if (kind != StoreKind::kRedis) {
        refuse("\"redis\"",
               {"prefix", "ca", "server_name", "sentinel_password", "wait_replicas", "accept_loss"});
    }
}

void check_redis_connection(TableReader& table, const StoreSettings& s) {
    for (const char* key : {"ca", "server_name"}) {
        if (table.valid(key) && !s.url.tls)
            table.error(key, "needs a rediss:// or rediss-sentinel:// url; this url uses plain text");
    }
    if (s.server_name.starts_with(tls::kSpiffe))
        table.error("server_name", "must be a DNS name or an IP address");
    if (table.valid("sentinel_password") && !s.url.sentinel)
        table.error("sentinel_password", "needs a redis-sentinel:// or rediss-sentinel:// url");
}

}  // namespace

void apply_idempotency_rules(TableReader& table, IdempotencySettings& s) {
    apply_key_rules(table, s);
    if (s.webhook()) apply_webhook_rules(table, s);
    if (s.content()) apply_content_rules(table, s);
    check_methods(table, s.methods);
    check_scope(table, s);
    check_ignored_headers(table, s);
    if (s.in_flight == InFlightPolicy::kConflict && table.has("wait_timeout")) {
        table.warning("wait_timeout", "has no effect: with in_flight = \"conflict\" no request waits");
    }
    warn_about_guarantees(table, s);
}

// The application's mark fails without a claim, and succeeds only once for each claim.
void apply_fence_rules(TableReader& table, RouteSettings& s) {
    IdempotencySettings& keys = *s.idempotency;
    if (keys.on_unknown != OnUnknown::kFence) return;
    const auto refuse = [&table](const std::string& other, const char* why) {
        table.error("on_unknown", "\"fence\" cannot be used with " + other + ": " + why);
    };
    if (table.has("require") && table.valid("require") && !keys.require)
        refuse("require = false", "a request without a key has no claim to mark");
    keys.require = true;
    if (keys.on_store_error == OnStoreError::kForward)
        refuse("on_store_error = \"forward\"", "an unprotected request has no claim to mark");
    if (s.batch) refuse("batch", "one call cannot carry the claims of several requests");
    if (s.retry) refuse("retry", "each attempt needs its own claim, so let the client retry");
}

void apply_rules(TableReader& table, StoreSettings& s) {
    if (table.invalid("kind")) return;
    if (!table.peek("url") &&
        !table.require_key("kind", "kind = \"log\"; or \"memory\", \"redis\", \"postgres\""))
        return;
    refuse_foreign(table, s.kind);
    if (s.kind == StoreKind::kLog) table.require_key("path", "path = \"/var/lib/outrider/keys\"");
    if (s.kind == StoreKind::kRedis) table.require_key("url", "url = \"redis://redis:6379\"");
    if (s.kind == StoreKind::kRedis && table.valid("url")) check_redis_connection(table, s);
    if (s.kind == StoreKind::kPostgres) table.require_key("url", "url = \"${DATABASE_URL}\"");
    if (s.kind == StoreKind::kLog && s.sync == SyncMode::kNone) {
        table.warning("sync",
                      "with \"none\" the newest keys are lost when the machine crashes or loses power: "
                      "retries of these requests may then be executed again");
    }
}

}  // namespace outrider::config
