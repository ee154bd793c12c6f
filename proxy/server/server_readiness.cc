// Gathers the facts from which Readiness decides whether the sidecar should receive traffic.
#include <algorithm>
#include <utility>

#include "base/log.h"
#include "control/rollout/local_configs.h"
#include "proxy/rollout/rollouts.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

namespace {
// A deployment that removes a caller must not seem to succeed while the config version still admits it.
bool ignores_stricter_callers(const rollout::Participant& participant) {
    return participant.file_overridden() && rollout::listed(participant.local_config().stricter, "callers");
}

// Reports a key store that has not worked yet. This keeps a starting sidecar unready, so that a rolling
// update with a wrong password does not replace the working pods. If the store has refused the sidecar, the
// sidecar stays unready until the store works. Otherwise, it waits at most Readiness::kStoreWaitMax.
void add_store_fact(const std::string& name, const idempotency::Store& store, Readiness::Facts& facts) {
    const auto problem = store.start_problem();
    if (!problem || facts.store_refuses) return;
    facts.store = "store " + name + " has not worked yet";
    if (!problem->sentence.empty()) facts.store += ": " + problem->sentence;
    facts.store_refuses = problem->refused;
}

void add_store_facts(const Snapshot& snapshot, Readiness::Facts& facts) {
    for (const ListenerEntry& listener : snapshot.listeners) {
        for (const RouteEntry& route : listener.routes) {
            if (!route.needs_store()) continue;
            const config::IdempotencySettings& keys = *route.settings->idempotency;
            add_store_fact(keys.store, *route.idempotency->store, facts);
            if (keys.moves()) add_store_fact(keys.previous_store, *route.idempotency->previous->store, facts);
        }
    }
}

}  // namespace

// Readiness waits for the key stores. Otherwise, the first requests with an idempotency key would be rejected
// while the workers are still connecting.
bool Server::stores_settled() const {
    for (const ListenerEntry& listener : snapshot_->listeners) {
        for (const RouteEntry& route : listener.routes) {
            if (!route.settings->enforces_keys()) continue;
            for (const auto* keys = route.idempotency.get(); keys != nullptr; keys = keys->previous.get()) {
                if (!keys->store->has_tried_connecting(workers_.size())) return false;
            }
        }
    }
    return layout_check_->settled();
}

std::string Server::refusal_reason() const {
    if (draining()) return "draining";
    if (health_failing_) return "marked as failed by an operator (POST /health/ok reverts this)";
    if (certificates_.missing()) return "waiting for usable certificates: " + certificates_.problem();
    if (std::string why = rollouts_ ? rollouts_->participant().not_ready() : ""; !why.empty()) return why;
    if (!listeners_.reopen_problem().empty()) return listeners_.reopen_problem();
    return pod_problem(pod_, snapshot_->settings);
}

std::string Server::starting_reason() const {
    if (!discovery_->settled(snapshot_->reachable_names))
        return "waiting for the first DNS responses, EndpointSlices, the registry or gossip";
    if (rollouts_ && ignores_stricter_callers(rollouts_->participant())) {
        return "the config version admits callers that the local config file no longer does. " +
               std::string(rollout::kOverriddenAdvice);
    }
    if (!stores_settled()) return "waiting for the idempotency key stores";
    if (!health_->settled(snapshot_->reachable_names)) return "waiting for the first health checks";
    return leadership_->waits_for();
}

Readiness::Facts Server::readiness_facts() const {
    Readiness::Facts facts{.refusal = refusal_reason(), .dependencies = application_->state()};
    if (!readiness_.started()) facts.starting = starting_reason();
    facts.store = layout_check_->refusal();
    facts.store_refuses = !facts.store.empty();
    add_store_facts(*snapshot_, facts);
    if (facts.store.empty() && layout_check_->is_due())
        facts.store = "waiting for the idempotency key stores";
    std::ranges::move(discovery_->dependencies(snapshot_->reachable_names),
                      std::back_inserter(facts.dependencies));
    for (const ReachWatch::Finding& finding : leadership_->reach_findings()) {
        if (finding.unready && facts.cut_off.empty()) facts.cut_off = finding.what + ". " + finding.action;
    }

    // The service's protocol can be tested only while the service runs. A cold standby starts its program
    // only when it becomes the leader, which may be long after the sidecar's startup. A wrong protocol
    // therefore makes the sidecar unready at any time, not only during startup.
    facts.wrong_protocol = application_->wrong_protocol();

    for (const config::LeadershipSettings& group : snapshot_->settings.leadership) {
        if (leadership_->blocked(group.name))
            facts.cut_off = group.name +
                            ": the leader is not authenticated with the group's secret. Give each service "
                            "its own group name, and all members the same secret";
        if (leadership_->alone(group.name)) {
            facts.alone = group.name +
                          ": no other member has been heard from yet. Start the others, and check their "
                          "addresses, UDP ports and `secret`";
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
             .state = view.wrapper_missing ? State::kDown : State::kUp,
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

bool Server::serves_nothing() const {
    const auto forwards = [](const Leadership::View& group) {
        return group.routed && !group.leads && !group.leader.empty();
    };
    return application_->is_dead() && std::ranges::none_of(leadership_->view(), forwards);
}

void Server::schedule_application_poll() {
    application_->schedule(!listeners_.reopen_problem().empty() ||
                           readiness_.application_fails_at() != Instant::max());
}

bool Server::port_must_be_closed(const std::string& listener, bool is_closed) const {
    if (is_closed && draining()) return true;
    // A canary keeps its port open. If its config version has a wrong endpoint, the canary phase must see the
    // failing requests.
    if (rollouts_ && rollouts_->participant().canary()) return false;
    return application_->closes(listener, is_closed);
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
    for (const auto& worker : workers_.all())
        worker->set_application_fails_at(readiness_.application_fails_at());
    schedule_application_poll();
    // A drain logs its own message.
    if (!application_->is_watching() || draining() || reason == logged_reason_) return;
    logged_reason_ = reason;
    log_info("{}", reason.empty() ? "ready" : "not ready: " + reason);
}

}  // namespace outrider::proxy
