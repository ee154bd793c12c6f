// Implements the rules of the tables of a route that deal with failure and load.
#include <algorithm>
#include <cmath>
#include <string>
#include <vector>

#include "base/bytes.h"
#include "base/path_pattern.h"
#include "config/rules/rules.h"

namespace outrider::config {
namespace {

void read_conditions(TableReader& retry, RetryOn& out) {
    std::vector<std::string> conditions;
    if (!retry.list("on", conditions, parse_retry_condition, kRetryConditions)) return;
    if (conditions.empty()) retry.warning("on", "is empty: no request is retried");
    if (std::erase(conditions, "connect") != 0) {
        retry.warning("on",
                      "'connect' has no effect: a request that got no connection is always retried, for up "
                      "to the cluster's limits.hold");
    }
    out = retry_on(conditions);  // replaces the default
    std::sort(conditions.begin(), conditions.end());
    const auto twice = std::adjacent_find(conditions.begin(), conditions.end());
    if (twice != conditions.end()) retry.warning("on", in_quotes(*twice) + " is listed twice");
}

void check_single_attempt(TableReader& retry) {
    bool wrong = false;
    const auto refuse = [&](const char* key, const char* what) {
        if (!retry.has(key)) return;
        retry.error(key, std::string(what) +
                             " has no effect without retries; attempts = 1 allows only the first attempt");
        wrong = true;
    };
    refuse("per_try_timeout", "a timeout for each attempt");
    refuse("backoff", "a backoff");
    refuse("budget", "a budget");
    if (!wrong) {
        retry.warning("attempts", "1 allows only the first attempt, so this [route.retry] has no effect");
    }
}

void apply_retry_rules(TableReader& table, Duration timeout, RetrySettings& s) {
    read_conditions(table, s.on);
    TableReader* backoff = table.child("backoff");
    if (backoff != nullptr && !backoff->invalid("base") && !backoff->invalid("max") &&
        s.backoff_base > s.backoff_max) {
        backoff->error_above("base", outrider::to_string(s.backoff_base), "max",
                             outrider::to_string(s.backoff_max));
    }
    if (s.budget_ratio == 0 && s.budget_min_per_second == 0) {
        table.warning("budget", "allows no retry, because ratio and min_per_second are both 0");
    }
    if (timeout > 0s && s.per_try_timeout > timeout) {
        table.error("per_try_timeout", outrider::to_string(s.per_try_timeout) +
                                           " is above the route's timeout (" + outrider::to_string(timeout) +
                                           "), which ends every attempt earlier");
    }
    if (s.attempts == 1) check_single_attempt(table);
}

void apply_rate_limit_rules(TableReader& table, RateLimitSettings& s) {
    if (!table.valid("burst")) s.burst = static_cast<std::uint32_t>(std::ceil(s.rate));
    if (table.has("key") || !table.has("max_keys")) return;
    table.warning("max_keys", "has no effect without key: the whole route then shares one limit");
    s.max_keys = RateLimitSettings{}.max_keys;
}

void check_concurrency(TableReader& table, const ConcurrencySettings& s) {
    if (!table.invalid("max") && !table.invalid("min") && s.min > s.max)
        table.error_above("min", std::to_string(s.min), "max", std::to_string(s.max));
}

void check_fault(TableReader& route, TableReader& table, const FaultSettings& s) {
    if (table.invalid("percent") || table.invalid("delay") || table.invalid("abort")) return;
    if (s.delay == 0s && s.abort == 0) {
        table.error_here("does nothing; give delay = \"200ms\", abort = 503 or both");
    } else if (s.percent > 0) {
        // The table may be left over from a test.
        route.warning("fault", "injects faults into " + number_text(s.percent) + "% of the requests");
    }
}

void check_batch_format(TableReader& table, const BatchSettings& s) {
    if (s.envelope && s.format != BatchFormat::kJsonArray && s.format != BatchFormat::kNdjson)
        table.error("envelope", "can be used only with json-array and ndjson");
    if (!s.queries.empty() && !s.keeps_format())
        table.error("queries", "can be used only with lines, influx and json-field");
    if (s.format != BatchFormat::kJsonField) {
        for (const char* key : {"items", "results", "renumber"})
            if (table.has(key)) table.error(key, "can be used only with format = \"json-field\"");
    } else if (!table.has("items") || !table.has("results")) {
        table.error_here(
            "json-field requires items and results, such as items = \"/instances\", results = "
            "\"/predictions\"");
    }
}

void check_batch(TableReader& route, TableReader& table, const MatchSettings& match, const BatchSettings& s) {
    if (table.valid("format")) check_batch_format(table, s);
    const auto& methods = match.methods;
    if (!methods.empty() && std::find(methods.begin(), methods.end(), "POST") == methods.end()) {
        table.error_here("batches POST requests, and match.methods does not list POST");
    } else if ((match.path.empty() || count_ids(match.path) != 0) && !s.path.empty()) {
        route.warning("batch",
                      "all calls go to batch.path, so the upstream does not see the path of each request; "
                      "give the route an exact match.path");
    }
}

}  // namespace

void apply_policy_rules(TableReader& route, RouteSettings& s) {
    // The default timeout ends when the request leaves, so it limits no attempt.
    const Duration timeout = route.valid("timeout") ? s.timeout : Duration(0);
    if (TableReader* table = route.child("retry")) apply_retry_rules(*table, timeout, *s.retry);
    if (TableReader* table = route.child("rate_limit")) apply_rate_limit_rules(*table, *s.rate_limit);
    if (TableReader* table = route.child("concurrency")) check_concurrency(*table, *s.concurrency);
    if (TableReader* table = route.child("fault")) check_fault(route, *table, *s.fault);
    if (TableReader* table = route.child("idempotency")) apply_idempotency_rules(*table, *s.idempotency);
    if (TableReader* table = route.child("batch")) check_batch(route, *table, s.match, *s.batch);
    if (TableReader* table = route.child("idempotency")) apply_fence_rules(*table, s);
}

}  // namespace outrider::config
