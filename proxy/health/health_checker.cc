#include "proxy/health/health_checker.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/uv/acceptor.h"
#include "proxy/health/cluster_checks.h"

namespace outrider::proxy {

HealthChecker::HealthChecker(uv::Loop& loop, std::function<void(const std::string&)> on_changed,
                             std::function<OnApplied(const std::string&)> on_check)
    : loop_(loop),
      on_changed_(std::move(on_changed)),
      on_check_(std::move(on_check)),
      random_(uv::random_seed()) {}

HealthChecker::~HealthChecker() = default;

void HealthChecker::close() {
    clusters_.clear();
}

void HealthChecker::configure(const std::vector<config::ClusterSettings>& clusters) {
    std::unordered_map<std::string, std::unique_ptr<Cluster>> next;
    for (const config::ClusterSettings& settings : clusters) {
        auto& known = clusters_[settings.name];
        if (known) {
            known->configure(settings);
        } else {
            known = std::make_unique<Cluster>(*this, settings);
        }
        next[settings.name] = std::move(known);
    }
    clusters_ = std::move(next);
}

std::shared_ptr<ClusterHealth> HealthChecker::health(const std::string& cluster) const {
    return clusters_.at(cluster)->health();
}

Duration HealthChecker::interval(const std::string& cluster) const {
    return clusters_.at(cluster)->settings().interval;
}

EndpointSet HealthChecker::attach(const std::string& cluster, const EndpointSet& endpoints) {
    const auto it = clusters_.find(cluster);
    return it == clusters_.end() ? endpoints : it->second->attach(endpoints);
}

EndpointSet HealthChecker::members(const std::string& cluster) const {
    const auto it = clusters_.find(cluster);
    return it == clusters_.end() ? nullptr : it->second->members();
}

CheckReport HealthChecker::report(const std::string& cluster) const {
    const auto it = clusters_.find(cluster);
    return it == clusters_.end() ? CheckReport{} : it->second->count;
}

void HealthChecker::probe(const std::string& cluster, const ProbeDone& done,
                          std::vector<http::Fetch>& out) const {
    const auto it = clusters_.find(cluster);
    if (it == clusters_.end() || !it->second->checked() || !it->second->members()) return;
    for (const EndpointAddress& endpoint : *it->second->members())
        out.push_back(
            start_probe(loop_, it->second->settings(), endpoint, it->second->question().protocol, done));
}

void HealthChecker::probe_ports(const std::string& cluster, bool closes_listener) {
    const auto it = clusters_.find(cluster);
    if (it != clusters_.end() && !paused_.contains(cluster)) it->second->probe_ports(closes_listener);
}

std::optional<bool> HealthChecker::listens_now(const std::string& cluster) const {
    const auto it = clusters_.find(cluster);
    return it != clusters_.end() ? it->second->listens_now() : std::nullopt;
}

bool HealthChecker::ports_closed(const std::string& cluster) const {
    const auto it = clusters_.find(cluster);
    return it != clusters_.end() && it->second->listens == false;
}

Readiness::Dependency HealthChecker::dependency(const config::ClusterSettings& settings, bool watched) const {
    using State = Readiness::Dependency::State;
    const auto it = clusters_.find(settings.name);
    if (it == clusters_.end()) return {.id = "cluster " + settings.name, .state = State::kUnwatched};

    const Cluster& cluster = *it->second;
    const std::vector<EndpointStatus> statuses = cluster.health()->statuses();
    State state = State::kDown;
    std::string why;
    Duration hold = settings.limits.hold;
    if (std::ranges::none_of(statuses, &EndpointStatus::usable)) {
        if (!statuses.empty()) why = statuses.front().reason;
    } else if (cluster.checked()) {
        // With hold = "0s" an endpoint is usable before its first check, so a check must also have passed.
        if (cluster.count.passed != 0) state = State::kUp;
    } else if (!cluster.listens.has_value()) {
        if (!watched) state = State::kUnwatched;
    } else if (*cluster.listens) {
        state = State::kUp;
    } else {
        why = "connection refused";
    }

    // If the port is not probed periodically, it is unknown how long the service has been down. Let the
    // outage affect readiness immediately, without waiting for `hold`.
    if (!watched && !cluster.checked() && cluster.listens == false) hold = Duration(0);
    if (state == State::kDown && paused_.contains(settings.name)) state = State::kPaused;
    return {.id = "cluster " + settings.name,
            .state = state,
            .hold = hold,
            .problem = "the service is not responding at " + config::to_string(settings.endpoints.front()) +
                       " (cluster " + settings.name + (why.empty() ? "" : ": " + why) + ")"};
}

bool HealthChecker::poll_restart(const std::string& cluster) {
    return clusters_.at(cluster)->poll_restart();
}

std::set<std::string> HealthChecker::unhealthy(const std::string& cluster) const {
    std::set<std::string> out;
    const auto it = clusters_.find(cluster);
    if (it == clusters_.end() || !it->second->members()) return out;
    for (const EndpointAddress& endpoint : *it->second->members()) {
        if (endpoint.health->unhealthy()) out.insert(endpoint.id);
    }
    return out;
}

void HealthChecker::on_prober_results(const std::map<std::uint64_t, bool>& results) {
    for (const auto& [name, cluster] : clusters_)
        cluster->on_prober_results(results);
}

void HealthChecker::avoid(std::vector<std::string> marked) {
    marked_ = std::move(marked);
    for (const auto& [name, cluster] : clusters_)
        cluster->health()->avoid(marked_, loop_.now());
}

bool HealthChecker::settled(const std::set<std::string>& clusters) const {
    return std::ranges::all_of(
        clusters_, [&](const auto& c) { return !clusters.contains(c.first) || c.second->settled(); });
}

void HealthChecker::set_paused(const std::string& cluster, bool paused) {
    if (paused) {
        paused_.insert(cluster);
    } else {
        paused_.erase(cluster);
    }
    if (const auto it = clusters_.find(cluster); it != clusters_.end()) it->second->on_pause_changed();
}

void HealthChecker::set_cold(std::set<std::string> clusters) {
    const std::set<std::string> before = std::exchange(cold_, std::move(clusters));
    for (const auto& [name, cluster] : clusters_) {
        if (before.contains(name) != cold_.contains(name)) cluster->on_cold_changed();
    }
}

void HealthChecker::changed(const std::string& cluster) {
    const auto it = clusters_.find(cluster);
    if (it == clusters_.end()) return;
    it->second->changed();
    on_changed_(cluster);
}

}  // namespace outrider::proxy
