#include "proxy/admin/overview.h"

#include <algorithm>
#include <array>

#include "proxy/server.h"

namespace outrider::proxy {

namespace {
using namespace std::chrono_literals;

// Names of routes are unique within a listener only.
std::string page_name(const Snapshot& snapshot, const config::RouteSettings& route) {
    return snapshot.listeners.size() == 1 ? route.name : route.listener + "/" + route.name;
}

void add(TrafficCounts& sum, const RouteMetrics& metrics) {
    for (std::size_t i = 0; i < sum.durations.size(); ++i)
        sum.durations[i] += metrics.duration->bucket(i);
    for (int status = 500; status < 600; ++status)
        sum.failures += metrics.requests->value(status);
}

TrafficCounts counts_of(const RouteEntry& route) {
    TrafficCounts sum;
    for (const auto& choice : route.metrics) {
        for (const RouteMetrics& worker : choice)
            add(sum, worker);
    }
    for (const PolicyMetrics& worker : route.policy_metrics)
        sum.retries_refused += worker.budget_exhausted->value();
    if (!route.idempotency) return sum;
    for (const Counter* worker : route.idempotency->unmarked)
        sum.unmarked += worker->value();
    return sum;
}

std::string reason_of(const FailedRequest& failed) {
    using filters::Flag;
    static constexpr std::array<std::pair<Flag, const char*>, 13> kReasons{{
        {Flag::kUH, "no endpoint was usable"},
        {Flag::kUF, "no connection to the endpoint"},
        {Flag::kUO, "a limit of requests was reached"},
        {Flag::kUT, "the endpoint did not respond in time"},
        {Flag::kUC, "the endpoint closed the connection before its response was complete"},
        {Flag::kUPE, "the endpoint broke the protocol"},
        {Flag::kOM, "outrider protected its memory"},
        {Flag::kFI, "a fault was injected"},
        {Flag::kIS, "the store of idempotency keys failed"},
        {Flag::kNL, "no leader is known"},
        {Flag::kURX, "no retry was left"},
        {Flag::kCL, "it shared the call of an identical request"},
        {Flag::kBT, "it was sent in a batch"},
    }};
    std::string out;
    for (const auto& [flag, text] : kReasons) {
        if (failed.flags.has(flag)) out += (out.empty() ? "" : "; ") + std::string(text);
    }
    return out.empty() || failed.flags == Flag::kURX
               ? "the application returned " + std::to_string(failed.status) + (out.empty() ? "" : "; " + out)
               : out;
}

Json failures_json(std::vector<FailedRequest> failures) {
    std::sort(failures.begin(), failures.end(), [](const FailedRequest& a, const FailedRequest& b) {
        return a.time.unix_micros > b.time.unix_micros;
    });
    if (failures.size() > NewestFailures::kMax) failures.resize(NewestFailures::kMax);
    Json out = Json::array();
    for (const FailedRequest& f : failures) {
        out.push_back({{"time", rfc3339(f.time)},
                       {"method", f.method},
                       {"path", f.path},
                       {"status", f.status},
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
        out.push_back({{"what", alert.what},
                       {"since", rfc3339(*alert.since)},
                       {"failing", alert.failing},
                       {"details", alert.details},
                       {"action", alert.action}});
    }
    return out;
}

Json minute_json(const TrafficCounts& minute) {
    return {{"requests", minute.requests()},
            {"failures", minute.failures},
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

constexpr std::size_t kMembersListedMax = 20;
// A file of roots may be a bundle of hundreds.
constexpr std::size_t kRootsListedMax = 3;

Json expiry_json(const uv::IdentityFiles& files) {
    Json out = Json::array();
    const auto context = files.identity()->context();
    if (!context) return out;
    const auto list = [&](const char* role, const tls::Certificate& certificate) {
        const std::vector<std::string>& uris = certificate.names.uris;
        out.push_back({{"role", role},
                       {"name", uris.empty() ? certificate.subject : uris.front()},
                       {"not_before", rfc3339(certificate.not_before)},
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

Overview::Overview(Server& server) : server_(server), history_(server.loop().wall()) {
    server_.metrics().collect([this](Samples& samples) { stores_.collect(samples); });
    server_.loop().after(0s, [this] { sample(); });
}

void Overview::sample() {
    const Instant now = server_.loop().now();
    const Snapshot& snapshot = server_.snapshot();
    std::map<std::string, TrafficCounts> counts;
    TrafficCounts& all = counts[""];
    for (const ListenerEntry& listener : snapshot.listeners) {
        for (const RouteMetrics& worker : listener.unrouted)
            add(all, worker);
        for (const RouteEntry& route : listener.routes) {
            const TrafficCounts sum = counts_of(route);
            all += sum;
            if (counts.size() <= kRoutesMax) counts[page_name(snapshot, *route.settings)] = sum;
        }
    }
    std::erase_if(hours_, [&](const auto& hour) { return !counts.contains(hour.first); });
    for (const auto& [name, sum] : counts) {
        const auto [hour, added] = hours_.try_emplace(name, now, sum);
        if (!added) hour->second.sample(now, sum);
    }
    const std::int64_t number = TrafficHour::number(now);
    if (snapshot.generation != generation_) {
        if (generation_ != 0) reloads_.push_back({number, snapshot.generation});
        generation_ = snapshot.generation;
    }
    std::erase_if(reloads_,
                  [&](const Reload& reload) { return reload.point <= number - TrafficHour::kPoints; });
    stores_.poll(server_.stores(), now);
    // Record when each alert begins, even while no page is open.
    alerts();
    // A timer may fire within the millisecond before its time.
    server_.loop().after(TrafficHour::kStep - now.time_since_epoch() % TrafficHour::kStep + 10ms,
                         [this] { sample(); });
}

std::vector<Alert> Overview::alerts() {
    std::map<std::string, TrafficCounts> minutes;
    for (const auto& [name, hour] : hours_) {
        if (!name.empty()) minutes[name] = hour.minute();
    }
    const WallTime now = server_.loop().wall();
    return history_.update(find_alerts(server_, minutes, stores_.reports(), now), now);
}

void Overview::collect(std::int64_t after, const std::function<void(Json)>& done) {
    server_.collect_reports(
        [this, after, done](const WorkerReport& report) { done(overview_json(report, after)); });
}

Json Overview::hour_json(std::int64_t after) const {
    const TrafficHour& all = hours_.at("");
    const std::int64_t last = all.last();
    // Points are numbered from the machine's boot, so in its first hour the oldest number is negative.
    const std::int64_t oldest = last - TrafficHour::kPoints + 1;
    const std::int64_t from = after > 0 ? std::max(std::min(after, last) + 1, oldest) : oldest;
    const Duration age = server_.loop().now().time_since_epoch() - last * TrafficHour::kStep;
    Json reloads = Json::array();
    for (const Reload& reload : reloads_)
        reloads.push_back({{"point", reload.point}, {"generation", reload.generation}});
    Json routes = Json::object();
    for (const auto& [name, hour] : hours_) {
        if (!name.empty()) routes[name] = points_json(hour, from, last);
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

Json Overview::overview_json(const WorkerReport& report, std::int64_t after) {
    const Snapshot& snapshot = server_.snapshot();
    const std::vector<Alert> wrong = alerts();
    Json out = {{"time", rfc3339(server_.loop().wall())}, {"alerts", alerts_json(wrong)}};
    if (wrong.empty()) out["well_since"] = rfc3339(history_.well_since());
    out["server"] = server_json(server_);
    out["minute"] = minute_json(hours_.at("").minute());
    out["routes"] = routes_json(snapshot);
    std::size_t i = 0;
    for (const ListenerEntry& listener : snapshot.listeners) {
        for (const RouteEntry& entry : listener.routes) {
            Json& route = out["routes"][i++];
            const std::string name = page_name(snapshot, *entry.settings);
            route["name"] = name;
            if (const auto hour = hours_.find(name); hour != hours_.end())
                route["minute"] = minute_json(hour->second.minute());
            const auto failures = report.failures.find({entry.settings->listener, entry.settings->name});
            route["newest_failures"] = failures_json(
                failures != report.failures.end() ? failures->second : std::vector<FailedRequest>());
        }
    }
    out["clusters"] = clusters_json(server_, report.clusters);
    out["stores"] = Json::array();
    for (const StoreReport& store : stores_.reports())
        out["stores"].push_back(store_json(store.name, store.status, server_.loop().wall()));
    out["rollout"] = rollout_json(server_);
    out["leaders"] = leaders_json(server_);
    out["members"] = members_summary_json(server_, kMembersListedMax);
    out["certificates"] = expiry_json(server_.certificates());
    out["hour"] = hour_json(after);
    return out;
}

}  // namespace outrider::proxy
