// Gathers the facts from which Readiness decides whether the sidecar should receive traffic.
// This file also closes listeners and connections while the application is down, so that callers turn to
// other replicas (docs/recipes/replicas.md).
#include <algorithm>
#include <utility>

#include "base/log.h"
#include "config/text/syntax.h"
#include "proxy/rollout/rollouts.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

namespace {
constexpr Duration kWatchInterval = std::chrono::seconds(1);
// A refused connection costs little, and a quick probe keeps a short restart short.
constexpr Duration kQuickWatchInterval = std::chrono::milliseconds(100);

// A rolling update with a wrong password must not replace the pods that work.
void add_store_facts(const Snapshot& snapshot, Readiness::Facts& facts) {
    for (const ListenerEntry& listener : snapshot.listeners) {
        for (const RouteEntry& route : listener.routes) {
            if (!route.idempotency || facts.store_refuses) continue;
            const config::IdempotencySettings& keys = *route.settings->idempotency;
            if (keys.content() || keys.on_store_error == config::OnStoreError::kForward) continue;
            const auto problem = route.idempotency->store->start_problem();
            if (!problem) continue;
            facts.store = "store " + keys.store + " has not worked yet";
            if (!problem->sentence.empty()) facts.store += ": " + problem->sentence;
            facts.store_refuses = problem->refused;
        }
    }
}

}  // namespace

// Readiness waits for the stores. Otherwise the first requests with a key would be refused while the
// workers still connect.
bool Server::stores_settled() const {
    for (const ListenerEntry& listener : snapshot_->listeners) {
        for (const RouteEntry& route : listener.routes) {
            if (route.idempotency && !route.idempotency->store->settled(worker_count())) return false;
        }
    }
    return true;
}

std::string Server::refusal_reason() const {
    if (draining()) return "draining";
    if (health_failing_) return "failed by an operator (POST /health/ok reverts this)";
    if (certificates_.missing()) return "waiting for usable certificates: " + certificates_.problem();
    if (std::string why = rollouts_ ? rollouts_->participant().not_ready() : ""; !why.empty()) return why;
    if (!listeners_.reopen_problem().empty()) return listeners_.reopen_problem();
    return pod_problem(pod_, snapshot_->settings);
}

std::string Server::starting_reason() const {
    if (!discovery_->settled(snapshot_->reachable_names))
        return "waiting for the first DNS responses, EndpointSlices, the registry or gossip";
    if (!stores_settled()) return "waiting for the stores of idempotency keys";
    if (!health_->settled(snapshot_->reachable_names)) return "waiting for the first health checks";
    return leadership_->waits_for();
}

Readiness::Facts Server::readiness_facts() const {
    Readiness::Facts facts{.refusal = refusal_reason(), .dependencies = application_state()};
    if (!readiness_.started()) facts.starting = starting_reason();
    add_store_facts(*snapshot_, facts);
    std::ranges::move(discovery_->dependencies(snapshot_->reachable_names),
                      std::back_inserter(facts.dependencies));
    for (const ReachWatch::Finding& finding : leadership_->reach_findings()) {
        if (finding.unready && facts.cut_off.empty()) facts.cut_off = finding.what + ". " + finding.action;
    }

    // A cold standby is ready before its program has run, so a wrong protocol must also count
    // after the start.
    for (const auto& [endpoint, probe] : protocol_probes_) {
        if (probe.failure().empty()) continue;
        facts.wrong_protocol = fmt::format(
            "{} speaks TLS or another protocol, not plain HTTP ({}). Name the right port in the pod "
            "annotation outrider/upstream, or remove the sidecar",
            endpoint, probe.failure());
    }

    for (const config::LeadershipSettings& group : snapshot_->settings.leadership) {
        if (leadership_->blocked(group.name))
            facts.cut_off = group.name +
                            ": the leader does not prove the group's secret. Give each service its own group "
                            "name, and all members the same secret";
        if (leadership_->alone(group.name)) {
            facts.alone =
                group.name +
                ": no other member has been heard yet. Start the others, and check their addresses, "
                "UDP ports and `secret`";
            if (pod_.in_kubernetes)
                facts.alone +=
                    ". A StatefulSet needs `podManagementPolicy: Parallel`, and its "
                    "headless Service `publishNotReadyAddresses: true`";
        }
        if (group.standby != config::Standby::kCold) continue;

        using State = Readiness::Dependency::State;
        const Leadership::View view = leadership_->view(group.name);
        facts.dependencies.push_back({.id = "program " + group.name,
                                      .state = view.unready_reason.empty() ? State::kUp : State::kDown,
                                      .hold = Duration(0),
                                      .problem = group.name + ": " + view.unready_reason});
        facts.dependencies.push_back(
            {.id = "wrapper " + group.name,
             .state = view.lacks_wrapper ? State::kDown : State::kUp,
             .hold = config::hold_of(group),
             .problem = group.name +
                        ": no wrapper is connected; start the program with `outrider exec --group " +
                        group.name + " -- PROGRAM`"});
    }
    return facts;
}

std::string Server::not_ready_reason(Readiness::Scope scope) const {
    readiness_.observe(readiness_facts(), uv::read_clock());
    return readiness_.reason(scope);
}

std::vector<Readiness::Dependency> Server::application_state() const {
    std::vector<Readiness::Dependency> out;
    for (const config::ClusterSettings* const cluster : application_) {
        Readiness::Dependency& one = out.emplace_back(health_->dependency(*cluster, polls_application_));
        one.is_application = true;
        const auto probe = protocol_probes_.find(config::to_string(cluster->endpoints.front()));
        if (one.state == Readiness::Dependency::State::kUp && probe != protocol_probes_.end() &&
            !probe->second.passed()) {
            one.state = Readiness::Dependency::State::kDown;
            one.problem = "the application has sent no response in plain HTTP at " + probe->first;
        }
    }
    return out;
}

// Tests whether the application speaks plain HTTP. In a pod, its port may be a guess of `outrider inject`. If
// any open port made the pod ready, a wrong guess would let Kubernetes replace all working pods.
void Server::probe_protocols() {
    if (pod_.check_path.empty()) return;
    auto before = std::exchange(protocol_probes_, {});
    for (const config::ClusterSettings& cluster : snapshot_->settings.clusters) {
        const bool proven =
            cluster.health && cluster.health->kind != config::HealthKind::kTcp && cluster.health->port == 0;
        if (proven || !is_local(cluster) || cluster.tls != tls::Mode::kOff ||
            !snapshot_->reachable_names.contains(cluster.name))
            continue;
        const config::HostPort& endpoint = cluster.endpoints.front();
        const std::string id = config::to_string(endpoint);
        // An endpoint keeps its earlier probe. For a new endpoint the node is empty, and nothing is inserted.
        protocol_probes_.insert(before.extract(id));
        if (const auto address = uv::SocketAddress::to_connect(endpoint.host, endpoint.port))
            protocol_probes_[id].poll(loop_, *address, pod_.check_path);
    }
}

void Server::probe_application_ports() {
    for (const config::ClusterSettings* const cluster : application_) {
        const auto follows = [cluster](const auto& listener) { return listener.second.contains(cluster); };
        health_->probe_ports(cluster->name, std::ranges::any_of(closing_listeners_, follows));
    }
}

void Server::check_application() {
    probe_application_ports();
    observe_readiness();
}

void Server::watch_application() {
    if (watches_application_) return;
    watches_application_ = true;
    polls_application_ = true;
    poll_application();
}

void Server::poll_application() {
    if (finishing_) return;
    application_polled_at_ = loop_.now();
    probe_protocols();
    check_application();
}

void Server::schedule_application_poll() {
    const auto is_down = [](const Readiness::Dependency& one) {
        return one.state == Readiness::Dependency::State::kDown;
    };
    const bool quick = !closing_listeners_.empty() || !listeners_.reopen_problem().empty() ||
                       readiness_.application_fails_at() != Instant::max() ||
                       (watches_application_ && std::ranges::any_of(application_state(), is_down));
    polls_application_ = quick || watches_application_;
    if (!polls_application_) {
        loop_.cancel(application_poll_timer_);
        return;
    }
    const Instant due = application_polled_at_ + (quick ? kQuickWatchInterval : kWatchInterval);
    loop_.timers().schedule(application_poll_timer_, std::max(due, loop_.now()));
}

bool Server::port_must_be_closed(const std::string& listener, bool is_closed) const {
    if (is_closed && draining()) return true;
    // A canary, which serves a new version on trial, keeps its port open. If its version has a wrong
    // endpoint, the trial must see the failing requests.
    if (rollouts_ && rollouts_->participant().canary()) return false;
    const auto found = closing_listeners_.find(listener);
    if (found == closing_listeners_.end()) return false;
    return std::ranges::all_of(found->second, [&](const config::ClusterSettings* cluster) {
        if (health_->paused(cluster->name)) return false;
        if (health_->ports_closed(cluster->name)) return true;
        // A closed port stays closed until an endpoint is usable, because callers that returned earlier
        // would get 503.
        return is_closed && cluster->panic_percent == 0 &&
               std::ranges::none_of(health_->health(cluster->name)->statuses(), &EndpointStatus::usable);
    });
}

void Server::update_ports() {
    if (finishing_) return;
    listeners_.update_ports([this](const std::string& listener, bool is_closed) {
        return port_must_be_closed(listener, is_closed);
    });
}

bool Server::ready_for_callers() {
    watch_application();
    return not_ready_reason().empty();
}

void Server::observe_readiness() {
    if (!snapshot_ || finishing_) return;
    update_ports();
    const std::string reason = not_ready_reason();
    for (const auto& worker : workers_)
        worker->set_application_fails_at(readiness_.application_fails_at());
    schedule_application_poll();
    // A drain has its own message.
    if (!watches_application_ || draining() || reason == logged_reason_) return;
    logged_reason_ = reason;
    log_info("{}", reason.empty() ? "ready" : "not ready: " + reason);
}

}  // namespace outrider::proxy
