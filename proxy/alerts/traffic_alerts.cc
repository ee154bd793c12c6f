#include "proxy/alerts/traffic_alerts.h"

#include <algorithm>
#include <functional>
#include <map>

#include <fmt/format.h>

#include "base/bytes.h"

namespace outrider::proxy {

namespace {

constexpr std::uint64_t kFailedPercent = 1;
constexpr std::uint64_t kRetriedPercent = 5;
// Any client can cause one or two rejections, so an alert requires at least this many.
constexpr std::uint64_t kRefusalsMin = 3;
// A small number of retries and client disconnects is normal.
constexpr std::uint64_t kSymptomsMin = 10;
// The alert about abandoned requests is severe if clients abandon at least this percentage of requests. The
// threshold is high because some clients, such as a search box, normally abandon many requests. When a
// service hangs, its clients abandon nearly all requests.
constexpr std::uint64_t kHungPercent = 90;
// A wait of this length makes the alert about overdue requests severe, because even a long poll normally gets
// its first response sooner.
constexpr Duration kHungWait = std::chrono::minutes(2);
// Clients that give up sooner than this do not show that a service is frozen.
constexpr Duration kFrozenWait = std::chrono::seconds(1);
constexpr std::size_t kCausesMax = 5;
// A request with an idempotency key waits for `connection` until the service accepts it (accept_line.h).
constexpr const char* kHangAdvice =
    "/requests shows what each request in flight is waiting for. If it says `connection` or `response head`, "
    "the service is hanging or is slower than its clients' timeouts.";

using Causes = std::vector<std::pair<Ending, std::uint64_t>>;

// Returns the endings that `wanted` accepts, the most common first.
template <typename Predicate>
Causes causes_of(const OutcomeCounts& counts, Predicate wanted) {
    Causes out;
    for (const auto& [ending, count] : counts.endings) {
        if (wanted(ending)) out.emplace_back(ending, count);
    }
    std::stable_sort(out.begin(), out.end(),
                     [](const auto& a, const auto& b) { return a.second > b.second; });
    return out;
}

std::uint64_t sum_of(const Causes& causes) {
    std::uint64_t sum = 0;
    for (const auto& cause : causes)
        sum += cause.second;
    return sum;
}

std::vector<std::string> cause_lines(const Causes& causes) {
    std::vector<std::string> out;
    for (const auto& [ending, count] : causes)
        out.push_back(fmt::format("{}: {}", count_of(count, "request"), explain(ending)));
    return first_lines(std::move(out), kCausesMax);
}

std::string action_for(const Ending& ending) {
    if (!ending.error) return "Expand the route in the admin UI to see its latest failures and their causes.";
    const Hint& hint = problem_for(*ending.error).hint;
    return hint.settings.empty() ? std::string(hint.advice)
                                 : fmt::format("{} See {}.", hint.advice, hint.settings);
}

// Returns advice for the most common cause, and also for replayed errors if there are any. A stored error is
// replayed until its key expires, even after the service has recovered, unless an operator releases the key.
std::string action_for(const Causes& causes) {
    const auto replay = std::ranges::find_if(causes, [](const auto& cause) { return cause.first.replayed; });
    if (replay == causes.end()) return action_for(causes.empty() ? Ending{} : causes.front().first);

    // The key store lists a failed gRPC call under its HTTP status, which is 200.
    const bool is_grpc = replay->first.code != grpc::Code::kOk;
    const std::string release = fmt::format(
        "Retries are getting the stored error of their original request and do not reach the service. Find "
        "the keys with `outrider keys list {}`. If a request had no effect, release its key with "
        "`outrider keys resolve --not-executed --force ID`.",
        is_grpc ? "--state done" : fmt::format("--status {}", replay->first.status));
    return replay == causes.begin() ? release : action_for(causes.front().first) + " " + release;
}

std::string subject_of(const RouteMinute& route) {
    return route.unrouted ? "Listener " + route.listener : "Route " + route.name;
}

bool is_over(const RouteMinute& route, const Ending& ending) {
    return route.outage == OutageState::kOver && suggests_outage(ending);
}

// Advises only on the causes that last, so that nobody is told to start a service that is running.
std::string action_for(const RouteMinute& route, Causes causes) {
    if (route.outage != OutageState::kNotOver)
        std::erase_if(causes, [](const auto& cause) { return suggests_outage(cause.first); });
    if (!causes.empty() || route.outage == OutageState::kNotOver) return action_for(causes);
    return "The latest requests succeeded, but the route has failed and recovered several times. Check "
           "whether "
           "the service keeps restarting, or whether one of its endpoints or paths fails.";
}

void check_failures(std::vector<Alert>& out, const RouteMinute& route, std::uint64_t requests) {
    const OutcomeCounts& counts = route.counts.outcomes;
    const auto failed = [](const Ending& ending) { return outcome_of(ending) == RequestOutcome::kFailure; };
    const std::uint64_t failures =
        growth(sum_of(causes_of(
                   counts, [&](const Ending& ending) { return failed(ending) && is_over(route, ending); })),
               counts.failures());
    if (failures == 0 || failures * 100 < requests * kFailedPercent) return;
    const std::uint64_t refusals = sum_of(causes_of(counts, any_client_can_cause));
    if (failures < kRefusalsMin && refusals == failures) return;

    // Leave out the rejections that any client can cause, so that a flood of them cannot hide a high failure
    // rate among the other requests.
    const bool others_fail =
        failures > refusals && (failures - refusals) * 100 >= (requests - refusals) * kFailedPercent;
    const Causes causes = causes_of(counts, failed);
    const bool unmatched = causes.size() == 1 && causes.front().first.error == Failure::kNoRoute;
    out.push_back(
        {.id = {"requests_failing", route.name},
         .severe = others_fail,
         .what = fmt::format("{}: {} of {} {} in the last minute", subject_of(route), counts.failures(),
                             count_of(requests, "request"), unmatched ? "matched no route" : "failed"),
         .action = action_for(route, causes),
         .details = cause_lines(causes),
         .listener = route.listener,
         .route = route.label});
}

// An occasional rejected or abandoned request is probably the client's fault, and raises no alert. If at
// least half of all requests end that way, the likely cause is the service or its settings.
void check_rejections(std::vector<Alert>& out, const RouteMinute& route, std::uint64_t requests) {
    const Causes causes = causes_of(route.counts.outcomes, [](const Ending& ending) {
        if (outcome_of(ending) != RequestOutcome::kRejection) return false;
        // A sidecar that gets 421 resends the request to another sidecar, so the client is not affected.
        if (ending.error) return ending.error != Failure::kStreamEnded && ending.status != 421;
        return ending.client == Ending::Client::kGaveUp || ending.client == Ending::Client::kTooSlow;
    });
    const std::uint64_t unserved = sum_of(causes);
    const std::uint64_t gave_up = sum_of(causes_of(route.counts.outcomes, [](const Ending& ending) {
        return ending.client == Ending::Client::kGaveUp;
    }));
    const std::uint64_t lasting = route.outage == OutageState::kOver ? growth(gave_up, unserved) : unserved;
    if (lasting < kSymptomsMin || lasting * 2 < requests) return;
    out.push_back({.id = {"requests_rejected_or_abandoned", route.name},
                   .severe = gave_up * 100 >= requests * kHungPercent,
                   .what = fmt::format("{}: {} of {} were rejected or abandoned in the last minute",
                                       subject_of(route), unserved, count_of(requests, "request")),
                   .action = causes.front().first.client == Ending::Client::kGaveUp
                                 ? kHangAdvice
                                 : "Check the clients. Their addresses are in the access log.",
                   .details = cause_lines(causes)});
}

// A single batch response that cannot be split raises the alert, because the server has already executed the
// requests, and retries will execute them again.
void check_batches(std::vector<Alert>& out, const RouteMinute& route) {
    const Causes causes = causes_of(
        route.counts.outcomes, [](const Ending& ending) { return ending.error == Failure::kBatchResponse; });
    if (causes.empty()) return;
    out.push_back(
        {.id = {"batch_response_unsplittable", route.name},
         .what = fmt::format(
             "{}: {} got 502 in the last minute because the response to a batch could not be split",
             subject_of(route), count_of(sum_of(causes), "request")),
         .action =
             "The server may have stored the items. Compare route.batch.format with its responses: lines and "
             "influx need a 2xx without a body. Send other requests through a route without batching."});
}

std::vector<std::string> latest_request_line(const std::optional<std::string>& request) {
    if (!request) return {};
    return {"The latest was " + *request};
}

void check_policies(std::vector<Alert>& out, const RouteMinute& route) {
    const TrafficCounts& counts = route.counts;
    const std::string subject = subject_of(route);
    const std::uint64_t requests = counts.outcomes.requests();
    if (counts.retries_refused != 0) {
        out.push_back(
            {.id = {"retry_budget_exhausted", route.name},
             .what = subject + ": the retry budget is exhausted",
             .action = "Fix the failing endpoints. Raising route.retry.budget would add to their load."});
    } else if (counts.retries >= kSymptomsMin && counts.retries * 100 >= requests * kRetriedPercent) {
        out.push_back({.id = {"retry_rate_high", route.name},
                       .what = fmt::format("{}: {} retries for {} in the last minute", subject,
                                           counts.retries, count_of(requests, "request")),
                       .action = "Retries are masking an endpoint's failures. The table of clusters shows "
                                 "which endpoint is failing."});
    }
    if (counts.unmarked != 0) {
        out.push_back(
            {.id = {"exactly_once_mark_missing", route.name},
             .what = subject + ": " + count_of(counts.unmarked, "request") +
                     " succeeded without outrider.mark() in the last minute",
             .action = "Make the handler commit its mark before it responds, or set on_unknown = \"reject\". "
                       "Until then, a retried request may be executed twice (docs/exactly-once.md).",
             .details = latest_request_line(route.last_unmarked)});
    }
    if (counts.early_marks != 0) {
        out.push_back({.id = {"exactly_once_mark_early", route.name},
                       .what = subject + ": " + count_of(counts.early_marks, "request") +
                               " called outrider.mark() too early in the last minute",
                       .action = "Call outrider.mark() last, in the transaction that makes the changes, and "
                                 "never in autocommit mode. Until then, each failure leaves its key with an "
                                 "unknown outcome (docs/exactly-once.md).",
                       .details = latest_request_line(route.last_early_mark)});
    }
}

// Reports clients whose connections fail before they can send a request.
void check_connections(std::vector<Alert>& out, const RouteMinute& route) {
    const TrafficCounts& counts = route.counts;
    if (counts.shed != 0) {
        out.push_back({.id = {"file_descriptors_exhausted"},
                       .what = "This sidecar closed " + count_of(counts.shed, "unserved connection") +
                               " in the last minute",
                       .action = "The sidecar ran out of file descriptors. Raise its open file limit, or "
                                 "lower runtime.max_connections."});
    }
    // Port scanners cause a few failed handshakes, which should not raise an alert.
    if (counts.handshakes_failed < kRefusalsMin || counts.handshakes_failed * 2 < counts.handshakes) return;
    out.push_back(
        {.id = {"tls_handshakes_failing", route.listener},
         .what = fmt::format("{}: {} of {} TLS handshakes failed in the last minute", subject_of(route),
                             counts.handshakes_failed, counts.handshakes),
         .action =
             "Compare listener.tls, tls.certificate and tls.ca with what the clients use. The log has the "
             "reasons."});
}

}  // namespace

std::optional<Alert> overdue_alert(std::vector<PathReport> paths) {
    const auto overdue_at = [](const PathReport& path) { return path.minute.overdue; };
    const bool any_succeeded =
        std::ranges::any_of(paths, [](const PathReport& path) { return path.minute.successes != 0; });
    std::erase_if(paths, [&](const PathReport& path) { return overdue_at(path) == 0; });
    std::ranges::stable_sort(paths, std::greater(), overdue_at);
    PathCounts all;
    std::vector<std::string> details;
    for (const PathReport& path : paths) {
        all += path.minute;
        details.push_back(fmt::format("{} {} on route {}: {} waited up to {:.0f} s", path.method, path.path,
                                      path.route, count_of(overdue_at(path), "request"),
                                      seconds_of(path.minute.longest_wait)));
    }

    // A service with little traffic may never have kSymptomsMin overdue requests, even while it hangs.
    // Therefore also alert if a client gave up and no request succeeded.
    const bool serves_nobody = all.gave_up != 0 && !any_succeeded;
    if (all.overdue < kSymptomsMin && !serves_nobody) return std::nullopt;
    const std::string others = paths.size() > 1 ? " and " + count_of(paths.size() - 1, "other path") : "";
    return Alert{.id = {"requests_overdue"},
                 .severe = all.gave_up != 0 || all.longest_wait >= kHungWait,
                 .what = fmt::format("{} {}{}: {} got no response in time during the last minute",
                                     paths.front().method, paths.front().path, others,
                                     count_of(all.overdue, "request")),
                 .action = kHangAdvice,
                 .details = first_lines(std::move(details), kCausesMax)};
}

std::optional<Alert> frozen_alert(const std::vector<PathReport>& paths) {
    std::map<std::string_view, Instant> answered_at;
    for (const PathReport& path : paths)
        answered_at[path.route] = std::max(answered_at[path.route], path.answered_at);

    std::map<std::string_view, std::size_t> in_a_row;
    for (const PathReport& path : paths) {
        // Clients also abandon long polls, so a wait counts only if its path has recently responded faster.
        if (path.minute.longest_wait < kFrozenWait || path.minute.longest_wait <= path.slowest_recent)
            continue;
        for (const Instant time : path.abandoned_at) {
            if (time > answered_at[path.route]) ++in_a_row[path.route];
        }
        if (in_a_row[path.route] < kFrozenClientsMin) continue;
        return Alert{
            .id = {"requests_overdue"},
            .severe = true,
            .what = "Route " + path.route + ": the latest clients all gave up waiting for a response",
            .action = kHangAdvice};
    }
    return std::nullopt;
}

std::optional<Alert> eviction_alert(const EvictionCounts& evictions) {
    if (evictions.empty()) return std::nullopt;
    using Count = std::pair<EvictionSource, std::uint64_t>;
    std::vector<Count> counts(evictions.begin(), evictions.end());
    std::ranges::stable_sort(counts, std::greater(), &Count::second);

    Alert alert{.id = {"slow_clients_evicted"},
                .what = "Memory ran out in the last minute, so requests from slow clients were evicted",
                .action =
                    "If these clients are legitimate, raise the sidecar's memory limit. Otherwise block "
                    "them, or give their route a rate_limit."};
    for (const auto& [source, count] : counts) {
        alert.details.push_back(fmt::format("{} from {}{}", count_of(count, "request"), source.client,
                                            source.route.empty() ? "" : " on route " + source.route));
    }
    alert.details = first_lines(std::move(alert.details), kCausesMax);
    return alert;
}

std::vector<Alert> traffic_alerts(std::vector<RouteMinute> routes) {
    std::map<std::string, std::uint64_t> by_listener;
    for (const RouteMinute& route : routes)
        by_listener[route.listener] += route.counts.outcomes.requests();
    std::stable_sort(routes.begin(), routes.end(), [](const RouteMinute& a, const RouteMinute& b) {
        return a.counts.outcomes.failures() > b.counts.outcomes.failures();
    });

    std::vector<Alert> out;
    for (const RouteMinute& route : routes) {
        const std::uint64_t requests =
            route.unrouted ? by_listener[route.listener] : route.counts.outcomes.requests();
        check_failures(out, route, requests);
        check_rejections(out, route, requests);
        check_batches(out, route);
        check_policies(out, route);
        check_connections(out, route);
    }

    if (out.size() <= kTrafficAlertsMax) return out;

    // Keep the worst alerts when truncating the list, because the Prometheus rules and `outrider check` must
    // see them.
    std::ranges::stable_sort(out, std::greater(), &Alert::harm);
    const auto rest = out.begin() + kTrafficAlertsMax - 1;
    Alert more{.id = {"route_alerts_truncated"},
               .severe = is_critical(*rest),
               .what = fmt::format("{} more alerts about routes", out.end() - rest),
               .action = "Check the table of routes. This many alerts usually have a common cause."};
    out.erase(rest, out.end());
    out.push_back(std::move(more));
    return out;
}

}  // namespace outrider::proxy
