#include "proxy/server/application_watch.h"

#include <algorithm>
#include <fstream>
#include <memory>
#include <sstream>
#include <utility>

#include <fmt/format.h>

#include "proxy/server/pod.h"

namespace outrider::proxy {

namespace {
constexpr Duration kWatchInterval = std::chrono::seconds(1);
// A refused connection costs little, and a quick probe keeps a short restart short.
constexpr Duration kWatchIntervalWhileDown = std::chrono::milliseconds(100);

template <typename Metric>
bool any_worker_counts(const ClusterEntry& cluster, Metric* ClusterMetrics::* metric) {
    return std::ranges::any_of(cluster.metrics, [&](const auto& one) { return (one.*metric)->value() > 0; });
}

// Reads the tables of proc_net(5).
bool kernel_lists_listener(const config::HostPort& endpoint) {
    std::string line;
    if (config::is_unix_socket(endpoint.host)) {
        const std::string path = " " + endpoint.host.substr(endpoint.host.find(':') + 1);
        for (std::ifstream table("/proc/net/unix"); std::getline(table, line);) {
            if (line.ends_with(path)) return true;
        }
        return false;
    }
    const std::string port = fmt::format(":{:04X}", endpoint.port);
    for (const char* const file : {"/proc/net/tcp", "/proc/net/tcp6"}) {
        std::ifstream table(file);
        std::getline(table, line);  // the heading
        while (std::getline(table, line)) {
            std::string slot, local, remote, state;
            std::istringstream(line) >> slot >> local >> remote >> state;
            // Listening sockets come first, and the rest may be long.
            if (state != "0A") break;
            if (local.ends_with(port)) return true;
        }
    }
    return false;
}
}  // namespace

void ApplicationWatch::configure(const Snapshot& snapshot) {
    std::map<std::string, Watched> before = std::exchange(clusters_, {});
    const config::Settings& settings = snapshot.settings;
    // A cold standby runs no program, so its wrapper stands for the whole application.
    if (std::ranges::count(settings.leadership, config::Standby::kCold, &config::LeadershipSettings::standby))
        return;
    for (const ClusterEntry& cluster : snapshot.clusters) {
        const std::string& name = cluster.settings->name;
        if (!is_application(settings, *cluster.settings)) continue;
        Watched& watched = clusters_[name] = before[name];
        watched.cluster = &cluster;
        watched.absent = false;
    }
}

void ApplicationWatch::start(std::function<void()> then) {
    if (probed_) return then ? then() : void();
    if (then) waiting_.push_back(std::move(then));
    if (!std::exchange(started_, true)) loop_.schedule(*this, Duration(0));
}

void ApplicationWatch::look() {
    if (started_) return;
    confirmations_.clear();
    for (auto& [name, watched] : clusters_) {
        const config::ClusterSettings& settings = *watched.cluster->settings;
        watched.absent = !watched.hidden && !settings.health && !health_.paused(name) &&
                         !any_worker_counts(*watched.cluster, &ClusterMetrics::connections) &&
                         std::ranges::none_of(settings.endpoints, kernel_lists_listener);
        if (!watched.absent) continue;
        // The kernel does not list a socket behind NAT, or in another network namespace.
        const auto confirm = [this, cluster = name](ProbeResult result, const std::string&, const auto&) {
            const auto it = clusters_.find(cluster);
            if (it == clusters_.end() || result != ProbeResult::kPassed) return;
            it->second.absent = false;
            it->second.hidden = true;
        };
        health_.probe_ports(name, confirm, confirmations_);
    }
}

void ApplicationWatch::close() {
    started_ = probed_ = true;
    loop_.cancel(*this);
    probes_.clear();
    confirmations_.clear();
    waiting_.clear();
}

void ApplicationWatch::on_timeout(Instant) {
    const uv::Loop::Event event(loop_);
    probes_.clear();
    for (auto& [name, watched] : clusters_) {
        // A paused cluster gets no probe, so its earlier responses must speak for it.
        if (!probed_ && health_.paused(name))
            watched.listens = any_worker_counts(*watched.cluster, &ClusterMetrics::success);
        if (watched.cluster->settings->health || health_.paused(name)) continue;
        // Probes could fill the accept queue of a small server that is busy with its requests.
        if (watched.listens && any_worker_counts(*watched.cluster, &ClusterMetrics::connections)) continue;
        probe(name);
    }
    pending_ = probes_.size();
    if (pending_ == 0) end_round();
}

void ApplicationWatch::probe(const std::string& name) {
    const auto unrefused = std::make_shared<std::size_t>(0);
    const auto done = [this, name, unrefused](ProbeResult result, const std::string& reason, const auto&) {
        if (const auto it = clusters_.find(name); it != clusters_.end()) {
            if (result == ProbeResult::kPassed) it->second.listens = true;
            if (result == ProbeResult::kRefused && --*unrefused == 0) it->second.listens = false;
            it->second.failure = reason;
        }
        if (--pending_ == 0) end_round();
    };
    const std::size_t before = probes_.size();
    health_.probe_ports(name, done, probes_);
    *unrefused = probes_.size() - before;
}

void ApplicationWatch::end_round() {
    probed_ = true;
    const bool all_listen = std::ranges::all_of(clusters_, [](const auto& one) {
        return one.second.listens || one.second.cluster->settings->health;
    });
    loop_.schedule(*this, all_listen ? kWatchInterval : kWatchIntervalWhileDown);
    changed_();
    for (const std::function<void()>& then : std::exchange(waiting_, {}))
        then();
}

policy::Readiness::Dependency ApplicationWatch::describe(const std::string& name,
                                                         const Watched& watched) const {
    using State = policy::Readiness::Dependency::State;
    const config::ClusterSettings& settings = *watched.cluster->settings;
    const std::vector<EndpointStatus> statuses = watched.cluster->health->statuses();
    State state = State::kDown;
    std::string why = watched.failure;
    if (std::ranges::none_of(statuses, &EndpointStatus::usable)) {
        if (!statuses.empty()) why = statuses.front().reason;
    } else if (settings.health) {
        // With hold = "0s" an endpoint is usable before its first check.
        if (health_.report(name).passed != 0) state = State::kUp;
    } else if (probed_) {
        if (watched.listens) state = State::kUp;
    } else if (!watched.absent) {
        state =
            any_worker_counts(*watched.cluster, &ClusterMetrics::success) ? State::kUp : State::kUnwatched;
    }
    if (state == State::kDown && health_.paused(name)) state = State::kPaused;
    // A look cannot tell for how long the application has been down.
    return {"cluster " + name, state, watched.absent && !started_ ? Duration(0) : settings.limits.hold,
            "the application does not respond at " + config::to_string(settings.endpoints.front()) +
                " (cluster " + name + (why.empty() ? "" : ": " + why) + ")"};
}

std::vector<policy::Readiness::Dependency> ApplicationWatch::dependencies() const {
    std::vector<policy::Readiness::Dependency> out;
    for (const auto& [name, watched] : clusters_)
        out.push_back(describe(name, watched));
    return out;
}

}  // namespace outrider::proxy
