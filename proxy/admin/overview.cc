#include "proxy/admin/overview.h"

#include <algorithm>
#include <utility>

#include "base/uv/acceptor.h"
#include "proxy/admin/sections.h"
#include "proxy/alerts/headline.h"
#include "proxy/alerts/store_alerts.h"
#include "proxy/alerts/traffic_alerts.h"
#include "proxy/reports/duplicates_report.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

namespace {
using namespace std::chrono_literals;

// Returns a route's name in the admin UI. Route names are unique only within a listener, so with several
// listeners, the listener's name is prepended.
std::string page_name(const Snapshot& snapshot, const OutcomeTable::Key& route) {
    return snapshot.listeners.size() == 1 ? route.second : route.first + "/" + route.second;
}

OutcomeTable::Key unrouted_key(const ListenerEntry& listener) {
    return {listener.settings->name, std::string(OutcomeTable::kNoRoute)};
}

TrafficCounts counts_of(const RouteEntry& route) {
    TrafficCounts sum{route.outcomes->read()};
    for (const PolicyMetrics& worker : route.policy_metrics) {
        sum.retries += worker.retries->value();
        sum.retries_refused += worker.budget_exhausted->value();
    }
    if (!route.idempotency) return sum;
    for (const Counter* worker : route.idempotency->unmarked)
        sum.unmarked += worker->value();
    for (const Counter* worker : route.idempotency->early_marks)
        sum.early_marks += worker->value();
    return sum;
}

TrafficCounts counts_of(const ListenerEntry& listener) {
    using enum tls::FailureKind;
    TrafficCounts sum{listener.unrouted_outcomes->read()};
    for (const auto& worker : listener.handshakes) {
        sum.handshakes += worker[static_cast<std::size_t>(kNone)]->value();
        // Do not count a connection that closed or stayed idle during the handshake as a failure, because a
        // load balancer's TCP health check does exactly that.
        for (const auto kind : {kCertificate, kAlert, kProtocol, kOverflow, kPlainText, kNoIdentity})
            sum.handshakes_failed += worker[static_cast<std::size_t>(kind)]->value();
    }
    sum.handshakes += sum.handshakes_failed;
    return sum;
}

std::string reason_of(const FailedRequest& failed) {
    using filters::Flag;
    const Ending& ending = failed.ending;
    std::string out = ending.error || ending.by_route || ending.replayed || ending.code != grpc::Code::kOk
                          ? explain(ending)
                          : "the service returned " + std::to_string(ending.status);
    if (failed.flags.has(Flag::kRetriesExhausted)) out += "; retries were exhausted";
    if (failed.flags.has(Flag::kBatched)) out += "; it was sent in a batch";
    return out;
}

Json failures_json(const RouteOutcomes& route) {
    Json out = Json::array();
    for (const FailedRequest& f : route.newest_failures()) {
        out.push_back({{"time", rfc3339(f.time)},
                       {"method", f.method},
                       {"path", f.path},
                       {"status", f.ending.status},
                       {"reason", reason_of(f)},
                       {"endpoint", f.endpoint},
                       {"attempts", f.attempts},
                       {"duration_ms", f.duration / 1ms},
                       {"request_id", f.request_id}});
    }
    return out;
}

Json alerts_json(const std::vector<Alert>& alerts) {
    Json out = Json::array();
    for (const Alert& alert : alerts) {
        out.push_back({{"id", alert.id.text},
                       {"what", alert.what},
                       {"since", rfc3339(*alert.since)},
                       {"failing", alert.failing()},
                       {"details", alert.details},
                       {"action", alert.action}});
    }
    return out;
}

Json headline_json(const Headline& headline) {
    Json out = {{"text", headline.text}, {"tone", headline.tone}};
    if (headline.since) out["since"] = rfc3339(*headline.since);
    return out;
}

// Counts the abandoned requests of each route, and of all routes under the empty name.
std::map<std::string, std::uint64_t> abandoned_by_route(const std::vector<PathReport>& paths) {
    std::map<std::string, std::uint64_t> sums;
    for (const PathReport& path : paths) {
        sums[path.route] += path.minute.abandoned;
        sums[""] += path.minute.abandoned;
    }
    return sums;
}

// An abandoned request with an idempotency key keeps running. Its path has counted it, but `minute` has not.
Json minute_json(const OutcomeCounts& minute, std::uint64_t abandoned_on_paths) {
    const std::uint64_t unfinished = growth(minute.abandoned(), abandoned_on_paths);
    return {{"requests", minute.requests() + unfinished},
            {"failures", minute.failures()},
            {"abandoned", minute.abandoned() + unfinished},
            {"rejections", minute.of(RequestOutcome::kRejection)},
            {"redirects", minute.of(RequestOutcome::kRedirect)},
            {"p50_us", minute.quantile_us(0.5)},
            {"p99_us", minute.quantile_us(0.99)}};
}

Json points_json(const TrafficHour& hour, std::int64_t from, std::int64_t last) {
    Json requests = Json::array();
    Json failures = Json::array();
    Json p50 = Json::array();
    Json p99 = Json::array();
    for (std::int64_t number = from; number <= last; ++number) {
        const TrafficPoint point = hour.point(number);
        requests.push_back(point.requests);
        failures.push_back(point.failures);
        p50.push_back(point.p50_us);
        p99.push_back(point.p99_us);
    }
    return {{"requests", requests}, {"failures", failures}, {"p50_us", p50}, {"p99_us", p99}};
}

constexpr std::size_t kRequestsListedMax = 5;
constexpr std::size_t kMembersListedMax = 20;
// A CA file may be a bundle of hundreds of root certificates.
constexpr std::size_t kRootsListedMax = 3;

Json expiry_json(const uv::IdentityFiles& certificates, WallTime now) {
    Json out = Json::array();
    const auto context = certificates.identity()->context();
    if (!context) return out;

    const auto list = [&](const char* role, const tls::Certificate& certificate) {
        const std::vector<std::string>& uris = certificate.names.uris;
        out.push_back({{"role", role},
                       {"name", uris.empty() ? certificate.subject : uris.front()},
                       {"expires_soon", certificate.expires_soon(now)},
                       {"not_after", rfc3339(certificate.not_after)}});
    };
    for (const tls::Certificate& certificate : context->chain())
        list(out.empty() ? "own" : "intermediate", certificate);
    std::vector<const tls::Certificate*> roots;
    for (const tls::Certificate& root : context->roots())
        roots.push_back(&root);
    std::ranges::stable_sort(roots, {}, [](const auto* root) { return root->not_after.unix_micros; });
    for (std::size_t i = 0; i < std::min(roots.size(), kRootsListedMax); ++i)
        list("root", *roots[i]);
    return out;
}

}  // namespace

Overview::Overview(Server& server)
    : server_(server), silent_endpoints_(server.loop()), history_(server.loop().wall()) {
    server_.metrics().collect([this](Samples& samples) {
        stores_.collect(samples);
        collect_alerts(alerts(), samples);
    });
    server_.loop().after(0s, [this] { sample(); });
}

void Overview::sample_routes(Instant now) {
    const Snapshot& snapshot = server_.snapshot();
    const auto& table = snapshot.outcomes->routes();
    for (const auto& [key, outcomes] : table)
        outcomes->end_interval();

    std::map<std::string, OutcomeCounts> charted;
    std::vector<RouteMinute> active;
    const auto sample = [&](const OutcomeTable::Key& key, TrafficCounts totals,
                            const RouteIdempotency* keys) {
        const bool unrouted = key.second == OutcomeTable::kNoRoute;
        if (!unrouted && charted.size() < kRoutesMax) charted[page_name(snapshot, key)] = totals.outcomes;
        const OutageState outage =
            recoveries_[key].sample(totals.outcomes, table.at(key)->successes_since_outage(), now);
        TrafficMinute& minute = minutes_[key];
        minute.sample(TrafficHour::number(now), std::move(totals));
        TrafficCounts counts = minute.counts();
        if (counts == TrafficCounts{}) return;
        active.push_back({.listener = key.first,
                          .name = page_name(snapshot, key),
                          .unrouted = unrouted,
                          .counts = std::move(counts),
                          .label = unrouted ? "" : key.second,
                          .outage = outage});
        if (keys == nullptr) return;
        active.back().last_unmarked = keys->last_unmarked.recent_detail(server_.loop().wall());
        active.back().last_early_mark = keys->last_early_mark.recent_detail(server_.loop().wall());
    };

    for (const ListenerEntry& listener : snapshot.listeners) {
        TrafficCounts unrouted = counts_of(listener);
        if (&listener == &snapshot.listeners.front()) unrouted.shed = uv::Acceptor::shed_total();
        sample(unrouted_key(listener), std::move(unrouted), nullptr);
        for (const RouteEntry& route : listener.routes)
            sample({listener.settings->name, route.settings->name}, counts_of(route),
                   route.idempotency.get());
    }
    // Paths do not know their listener, so all active routes of one name must have recovered.
    recovered_routes_.clear();
    for (const RouteMinute& route : active)
        recovered_routes_.insert(route.label);
    for (const RouteMinute& route : active) {
        const bool had_outage = std::ranges::any_of(
            route.counts.outcomes.endings, [](const auto& ending) { return suggests_outage(ending.first); });
        if (!had_outage || route.outage != OutageState::kOver) recovered_routes_.erase(route.label);
    }
    traffic_alerts_ = traffic_alerts(std::move(active));
    std::erase_if(minutes_, [&](const auto& minute) { return !table.contains(minute.first); });
    std::erase_if(recoveries_, [&](const auto& recovery) { return !table.contains(recovery.first); });

    OutcomeCounts& all = charted[""];
    for (const auto& [key, outcomes] : table)
        all += outcomes->read();
    minute_.sample(TrafficHour::number(now), {all});

    std::erase_if(hours_, [&](const auto& hour) { return !charted.contains(hour.first); });
    // A new chart normally starts counting from the current totals. The charts of the first sample start from
    // zero instead, so that they include the requests that workers served before that sample.
    const bool first = hours_.empty();
    for (const auto& [name, totals] : charted) {
        const auto [hour, added] = hours_.try_emplace(name, now, first ? OutcomeCounts{} : totals);
        if (!added) hour->second.sample(now, totals);
    }
}

void Overview::sample() {
    const Instant now = server_.loop().now();
    const Snapshot& snapshot = server_.snapshot();
    sample_routes(now);

    const std::int64_t number = TrafficHour::number(now);
    if (generation_ != snapshot.generation) {
        generation_ = snapshot.generation;
        reloads_.push_back({.point = number, .generation = generation_});
    }
    std::erase_if(reloads_,
                  [&](const Reload& reload) { return reload.point <= number - TrafficHour::kPoints; });

    stores_.poll(server_.stores(), now);
    server_.workers().collect_traffic([this](TrafficReport traffic) {
        traffic_ = std::move(traffic);
        silent_endpoints_.update(traffic_.long_waits, server_.health());
        // Evaluate the alerts now, so that their start times are recorded even if the admin UI is not open.
        alerts();
    });
    // A timer may fire up to a millisecond early. The extra 10 ms ensure that the next sample falls in the
    // next step.
    server_.loop().after(TrafficHour::kStep - now.time_since_epoch() % TrafficHour::kStep + 10ms,
                         [this] { sample(); });
}

// Forgets the overdue requests of each route whose outage is over, unless one of its requests still hangs.
std::vector<PathReport> Overview::paths_for_overdue_alert() const {
    std::set<std::string> recovered = recovered_routes_;
    for (const auto& [endpoint, wait] : traffic_.long_waits) {
        for (const std::string& route : wait.routes)
            recovered.erase(route);
    }
    std::vector<PathReport> paths = traffic_.paths;
    for (PathReport& path : paths) {
        if (recovered.contains(path.route)) path.minute.overdue = 0;
    }
    return paths;
}

std::vector<Alert> Overview::alerts() {
    const WallTime now = server_.loop().wall();
    std::vector<StoreReport> stores = stores_.reports();
    for (StoreReport& store : stores)
        store.largest_paths = largest_paths(store.name, server_.snapshot().settings, traffic_.paths);
    std::vector<Alert> found = find_alerts(server_, traffic_alerts_, stores, now);
    std::ranges::move(silent_endpoints_.alerts(), std::back_inserter(found));
    std::optional<Alert> overdue = overdue_alert(paths_for_overdue_alert());
    if (std::optional<Alert> frozen = frozen_alert(traffic_.paths); frozen && !(overdue && overdue->severe))
        overdue = std::move(frozen);
    if (overdue) found.push_back(std::move(*overdue));
    if (std::optional<Alert> evicted = eviction_alert(traffic_.evictions))
        found.push_back(std::move(*evicted));
    if (control_plane_probe_) {
        if (std::optional<Alert> nodes = control_plane_probe_->alert(server_.loop().now()))
            found.push_back(std::move(*nodes));
    }
    return history_.update(std::move(found), now);
}

void Overview::collect(Points points, const std::function<void(Json)>& done) {
    // A request can arrive before the timer has taken the first sample.
    if (hours_.empty()) sample_routes(server_.loop().now());
    const auto respond = [this, points, done] {
        // Each worker handles the two calls below in order. The first callback therefore updates traffic_
        // before the second one builds the JSON.
        server_.workers().collect_traffic([this](TrafficReport traffic) { traffic_ = std::move(traffic); });
        server_.workers().collect_reports(
            [this, points, done](const WorkerReport& report) { done(overview_json(report, points)); });
    };
    server_.check_application();
    if (server_.control() == nullptr) {
        respond();
        return;
    }
    if (!control_plane_probe_) control_plane_probe_.emplace(*server_.control());
    control_plane_probe_->refresh(respond);
}

Json Overview::all_routes_json() const {
    const Snapshot& snapshot = server_.snapshot();
    Json out = routes_json(snapshot);
    auto abandoned = abandoned_by_route(traffic_.paths);
    const auto complete = [&](Json& route, const OutcomeTable::Key& key, const RouteOutcomes& outcomes) {
        const auto minute = minutes_.find(key);
        route["name"] = page_name(snapshot, key);
        route["minute"] =
            minute_json(minute != minutes_.end() ? minute->second.counts().outcomes : OutcomeCounts{},
                        abandoned[key.second]);
        route["newest_failures"] = failures_json(outcomes);
    };
    std::size_t i = 0;
    for (const ListenerEntry& listener : snapshot.listeners) {
        const std::string& name = listener.settings->name;
        for (const RouteEntry& route : listener.routes)
            complete(out[i++], {name, route.settings->name}, *route.outcomes);
        if (const OutcomeCounts counts = listener.unrouted_outcomes->read(); counts.failures() != 0) {
            out.push_back({{"listener", name}, {"match", Json::object()}, {"requests", counts.requests()}});
            complete(out.back(), unrouted_key(listener), *listener.unrouted_outcomes);
        }
    }
    return out;
}

Json Overview::hour_json(Points points) const {
    const std::int64_t after = points.after;
    const TrafficHour& all = hours_.at("");
    const std::int64_t last = all.last();
    // Chart points are numbered from the time when the machine booted. During the first hour after boot,
    // `oldest` is therefore negative.
    const std::int64_t oldest = last - TrafficHour::kPoints + 1;
    const std::int64_t from = after > 0 ? std::max(std::min(after, last) + 1, oldest) : oldest;
    const Duration age = server_.loop().now().time_since_epoch() - last * TrafficHour::kStep;

    Json reloads = Json::array();
    for (const Reload& reload : reloads_)
        reloads.push_back({{"point", reload.point}, {"generation", reload.generation}});
    Json routes = Json::object();
    for (const auto& [name, hour] : hours_) {
        if (points.of_routes && !name.empty()) routes[name] = points_json(hour, from, last);
    }
    return {{"step_seconds", TrafficHour::kStep / 1s},
            {"begin", std::max(all.first(), oldest)},
            {"first", from},
            {"last", last},
            {"last_time", rfc3339({server_.loop().wall().unix_micros - age / 1us})},
            {"reloads", reloads},
            {"all", points_json(all, from, last)},
            {"routes", routes}};
}

Json Overview::overview_json(const WorkerReport& report, Points points) {
    const std::vector<Alert> wrong = alerts();
    Json out = {{"time", rfc3339(server_.loop().wall())}, {"alerts", alerts_json(wrong)}};
    if (wrong.empty()) out["healthy_since"] = rfc3339(history_.healthy_since());
    out["headline"] =
        headline_json(headline_of({.alerts = wrong,
                                   .healthy_since = history_.healthy_since(),
                                   .ready = server_.not_ready_reason().empty(),
                                   .serves_nothing = server_.serves_nothing(),
                                   .unstopped_retries = unstopped_retries(server_.snapshot())}));
    out["server"] = server_json(server_);
    out["minute"] = minute_json(minute_.counts().outcomes, abandoned_by_route(traffic_.paths)[""]);
    out["routes"] = all_routes_json();
    out["paths"] = paths_json(traffic_);
    out["in_flight"] = requests_json(traffic_, kRequestsListedMax);
    out["clusters"] = clusters_json(server_, report.clusters);
    out["stores"] = Json::array();
    for (const StoreReport& store : stores_.reports())
        out["stores"].push_back(store_json(store.name, store.status, server_.loop().wall()));
    out["duplicates"] = duplicates_json(server_.snapshot());
    out["rollout"] = rollout_json(server_.rollouts());
    out["leaders"] = leaders_summary_json(server_.leadership());
    out["members"] = members_summary_json(server_.gossip(), kMembersListedMax);
    out["certificates"] = server_.snapshot().settings.tls
                              ? expiry_json(server_.certificates(), server_.loop().wall())
                              : Json::array();
    out["hour"] = hour_json(points);
    return out;
}

}  // namespace outrider::proxy
