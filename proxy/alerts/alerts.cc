#include "proxy/alerts/alerts.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/contains.h"
#include "control/rollout/local_configs.h"
#include "proxy/alerts/group_alerts.h"
#include "proxy/alerts/store_alerts.h"
#include "proxy/gossip/gossip.h"
#include "proxy/health/cluster_health.h"
#include "proxy/rollout/rollouts.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

namespace {
using namespace std::chrono_literals;

// Any client can send a request without a usable idempotency key, so an alert requires at least this many
// such requests.
constexpr std::uint64_t kUnusableRequestsMin = 3;

std::string pause_detail(PauseState state) {
    if (state == PauseState::kWaiting) return "Waiting for requests in flight to finish.";
    return state == PauseState::kPaused ? "The command is running." : "The service is not responding yet.";
}

void check_endpoints(std::vector<Alert>& out, const Snapshot& snapshot, const std::string& name,
                     const std::vector<EndpointStatus>& statuses) {
    std::size_t usable = 0;
    Alert endpoints{.id = {"endpoints_unusable", name}};
    for (const EndpointStatus& status : statuses) {
        if (status.usable) {
            ++usable;
            continue;
        }
        endpoints.details.push_back(status.id + " is " + status.state + ": " + status.reason);
        if (status.since.unix_micros != 0 &&
            (!endpoints.since || status.since.unix_micros < endpoints.since->unix_micros)) {
            endpoints.since = status.since;
        }
    }

    endpoints.details = first_lines(std::move(endpoints.details));

    if (usable == 0 && std::ranges::any_of(statuses, &EndpointStatus::busy)) {
        endpoints.what =
            "Cluster " + name + ": health checks are timing out, but requests are still being served";
        endpoints.action = "Give the service more capacity, or raise the health check's timeout.";
    } else if (usable == 0) {
        // The alert is severe only if the cluster is in use. Requests cannot fail on a cluster that no route
        // reaches.
        endpoints.severe = snapshot.reachable_names.contains(name) || name.ends_with(kLeaderSuffix);
        endpoints.what = "Cluster " + name + ": no endpoint is usable";
        endpoints.action =
            statuses.empty() ? "Check the cluster's endpoints in the configuration, and its discovery source."
                             : "Check the service on these endpoints. Until one is healthy, requests are "
                               "held and then get 502 or 503.";
    } else {
        endpoints.what = "Cluster " + name + ": " + std::to_string(statuses.size() - usable) + " of " +
                         count_of(statuses.size(), "endpoint") + " out of rotation";
        endpoints.action =
            "Check the service on these endpoints. Meanwhile, their requests go to the other endpoints.";
    }

    // add_group_alerts() already reports a missing leader, and the state of a cold standby's program.
    const bool expected = statuses.empty() ? name.ends_with(kLeaderSuffix)
                                           : std::ranges::any_of(statuses, &EndpointStatus::cold);
    if (!expected && (usable != statuses.size() || statuses.empty())) out.push_back(std::move(endpoints));
}

void check_pipelining(std::vector<Alert>& out, const config::ClusterSettings& cluster,
                      const std::vector<EndpointStatus>& statuses) {
    if (!cluster.pipelining) return;
    std::vector<std::string> details;
    for (const EndpointStatus& status : statuses) {
        if (status.reorders)
            details.push_back(status.id + " uses pooled connections until this sidecar restarts.");
    }
    if (details.empty()) return;
    out.push_back(
        {.id = {"pipelining_out_of_order", cluster.name},
         .what = "Cluster " + cluster.name + ": an endpoint responded to pipelined requests out of order",
         .action = "Turn pipelining off. Outrider withheld that response, but with trust_order, a response "
                   "without X-Request-Id would reach the wrong client.",
         .details = first_lines(std::move(details))});
}

void check_echo(std::vector<Alert>& out, const config::ClusterSettings& cluster,
                const std::vector<EndpointStatus>& statuses) {
    if (!cluster.pipelining || cluster.pipelining->trust_order) return;
    std::vector<std::string> details;
    for (const EndpointStatus& status : statuses) {
        if (status.omits_echo) details.push_back(status.id + " uses pooled connections.");
    }
    if (details.empty()) return;
    out.push_back(
        {.id = {"pipelining_without_echo", cluster.name},
         .what =
             "Cluster " + cluster.name + ": pipelining is off for an endpoint that did not echo X-Request-Id",
         .action = "Make the service copy the request's X-Request-Id header into every response, including "
                   "errors. If the server is known to respond in order, add trust_order = true to the "
                   "cluster's pipelining table instead.",
         .details = first_lines(std::move(details))});
}

void check_discovery(std::vector<Alert>& out, const Discovery& discovery,
                     const config::ClusterSettings& cluster) {
    const std::string& name = cluster.name;
    const std::string failure = discovery.failure(name);
    if (failure.empty()) return;

    const auto& source = cluster.discover;
    if (source &&
        (source->kind == config::DiscoverKind::kRegistry || source->kind == config::DiscoverKind::kGossip)) {
        out.push_back({.id = {"discovery_failing", name},
                       .what = "Cluster " + name + ": " + config::to_string(*source) + " is not responding",
                       .action = "Fix the error above. The last known endpoints remain in use.",
                       .details = {failure}});
    } else if (source && source->kind == config::DiscoverKind::kKubernetes) {
        out.push_back({.id = {"discovery_failing", name},
                       .what = "Cluster " + name + ": " + failure,
                       .action = "Fix this error. While the API server is unreachable or denies access, the "
                                 "last known endpoints remain in use."});
    } else {
        out.push_back(
            {.id = {"discovery_failing", name},
             .what = "Cluster " + name + ": the DNS lookup failed",
             .action = "Check the host name and the DNS resolver. The last known endpoints remain in use.",
             .details = {failure}});
    }
}

// `pause` is null unless a pause is in progress.
void check_waiting(std::vector<Alert>& out, const ClusterEntry& cluster, const Pauses::Pause* pause,
                   const std::vector<EndpointStatus>& statuses) {
    const std::string& name = cluster.settings->name;
    const bool none_usable = std::ranges::none_of(statuses, &EndpointStatus::usable);
    std::int64_t waiting = 0;
    for (const ClusterMetrics& metrics : cluster.metrics)
        waiting += metrics.pending->value();

    if (pause != nullptr && contains(pause->clusters, name)) {
        out.push_back({.id = {"cluster_paused", name},
                       .what = "Cluster " + name + " is paused and is holding " +
                               count_of(static_cast<std::uint64_t>(waiting), "request"),
                       .action = "`outrider pause` is restarting the service. The pause ends automatically, "
                                 "at the latest when it times out.",
                       .details = {pause_detail(pause->progress.state())},
                       .since = pause->since});
    } else if (waiting > 0) {
        out.push_back(
            {.id = {"requests_waiting", name},
             .severe = none_usable,
             .what = "Cluster " + name + ": " + count_of(static_cast<std::uint64_t>(waiting), "request") +
                     (waiting == 1 ? " is waiting" : " are waiting") + " for an endpoint or a connection",
             .action = none_usable ? "They are forwarded as soon as an endpoint is usable."
                                   : "Requests are arriving faster than the endpoints can handle them, or "
                                     "limits.max_connections is too low."});
    }
}

void check_host(std::vector<Alert>& out, const HostProbe& probe, const ClusterEntry& cluster) {
    const std::string host = probe.refused_host(cluster);
    if (host.empty()) return;
    const std::string& name = cluster.settings->name;
    out.push_back({.id = {"host_header_refused", name},
                   .what = "Cluster " + name + " refuses the Host header " + host + ", but accepts localhost",
                   .action = "Allow that name in the service's settings. Otherwise, set rewrite.host = "
                             "\"localhost\" on the route, and limit it to your names with match.host."});
}

void check_listener(std::vector<Alert>& out, const ListenerEntry& listener, WallTime now) {
    const std::optional<std::string> peer = listener.dropped_forwarding->recent_detail(now);
    if (!peer) return;
    const std::string& name = listener.settings->name;
    out.push_back(
        {.id = {"forwarding_headers_dropped", name},
         .what = "Listener " + name + " is dropping X-Forwarded-For and X-Forwarded-Proto from " + *peer,
         .action = std::string(kDroppedForwarding.advice)});
}

void check_batch_queue(std::vector<Alert>& out, const RouteEntry& route, WallTime now) {
    if (route.batch.empty()) return;
    const std::optional<std::string> why = route.batch.front().backlog->recent_detail(now);
    if (!why) return;
    const std::string& name = route.settings->name;
    out.push_back({.id = {"batch_queue_slow", name},
                   .what = "Route " + name + ": requests waited in Outrider's batch queue because " + *why,
                   .action = std::string(kBatchBacklog.advice)});
}

void check_lookup_proof(std::vector<Alert>& out, const std::string& route, const LookupProof& lookup,
                        WallTime now) {
    if (const filters::Proof proof = lookup.proof(); proof.is_off(now)) {
        out.push_back(
            {.id = {"lookup_contradicted", route},
             .what = "Route " + route + ": the lookup is off until " + rfc3339({proof.off_until * 1'000'000}),
             .action = "Correct the lookup's settings, which also ends this alert. Until then, you must "
                       "resolve the keys with an unknown outcome yourself (docs/lookup.md).",
             .details = {proof.contradiction}});
    } else if (const std::string problem = lookup.problem(); !problem.empty()) {
        out.push_back({.id = {"lookup_unusable", route},
                       .what = "Route " + route + ": the last several requests could not be looked up",
                       .action =
                           "Send the lookup's GET yourself, with a client's credentials, and compare its "
                           "response with `list` and `match` (docs/lookup.md).",
                       .details = {"the latest request " + problem}});
    }
}

void check_keys(std::vector<Alert>& out, const RouteEntry& route, WallTime now) {
    if (!route.idempotency) return;
    const std::string& name = route.settings->name;
    if (route.idempotency->lookup) check_lookup_proof(out, name, *route.idempotency->lookup, now);
    if (route.idempotency->trial) {
        if (route.settings->inherits_idempotency) return;
        out.push_back({.id = {"keys_on_trial", name},
                       .what = "Route " + name + " is on trial: every retry is executed",
                       .action = "Run `outrider keys trial` to see what its keys would change. Then remove "
                                 "`enforce = false` or --trial (docs/trial.md)."});
        return;
    }
    if (const std::optional<std::string> why = route.idempotency->keyless.recent_detail(now)) {
        out.push_back(
            {.id = {"webhook_executed_without_key", name},
             .what = "Route " + name + ": the service accepted a request without an idempotency key",
             .action = std::string(kKeylessRequest.advice),
             .details = {*why}});
    }
    if (const std::optional<std::string> store = route.idempotency->ran_without_store.recent_detail(now)) {
        out.push_back(
            {.id = {"requests_unprotected", name},
             .what = "Route " + name + ": a request ran unprotected because store " + *store + " failed",
             .action = std::string(kRanWithoutStore.advice)});
    }
    if (const std::optional<std::string> why = route.idempotency->unreadable.recent_detail(now)) {
        out.push_back({.id = {"stored_response_unreadable", name},
                       .what = "Route " + name + ": a stored response cannot be read",
                       .action = std::string(kUnreadableResponse.advice),
                       .details = {*why}});
    }

    const auto total = [&](filters::KeyOutcome outcome) { return route.idempotency->total(outcome); };
    using enum filters::KeyOutcome;
    const auto since_reload = [&](filters::KeyOutcome outcome) {
        return total(outcome) - route.idempotency->counted_before[static_cast<std::size_t>(outcome)];
    };
    if (route.settings->idempotency->content() && since_reload(kUnprotected) >= kUnusableRequestsMin &&
        since_reload(kFirst) + since_reload(kReplayed) == 0) {
        out.push_back(
            {.id = {"content_deduplication_ineffective", name},
             .what = "Route " + name + ": every request so far was forwarded without protection",
             .action = "Compare the route's `cookies`, `scope` and `max_request` with what clients send."});
    }
    // If the route sets `require`, Outrider rejects a webhook delivery that has no usable key. The service
    // never gets to verify that delivery's signature, so anyone could have sent it. Therefore alert only
    // after several rejections, and only if no delivery has had a usable key.
    if (route.settings->idempotency->webhook() &&
        total(kMissing) + total(kMalformed) >= kUnusableRequestsMin &&
        total(kFirst) + total(kReplayed) == 0) {
        out.push_back(
            {.id = {"webhook_deliveries_rejected", name},
             .what = "Route " + name +
                     ": every delivery so far was rejected because it had no usable idempotency key",
             .action = "Compare the route's `key` setting with what the sender sends. The 400 response in "
                       "the sender's log names the value."});
    }
}

void check_cluster_ids(std::vector<Alert>& out, const client::Client& control) {
    const client::ClusterChoice& choice = control.cluster_choice();
    if (!choice.ids_differ()) return;

    Alert alert{.id = {"control_plane_ids_differ"},
                .what = "The addresses in control.endpoints lead to more than one control plane",
                .action =
                    "Run `outrider ctl status`, and correct control.endpoints or its DNS records. Give each "
                    "control plane its own secret, or a group can get two leaders."};
    for (const std::string& endpoint : control.options().endpoints) {
        const std::size_t i = control.index_of(endpoint);
        if (choice.id_of(i) == 0) continue;
        alert.details.push_back(fmt::format("{} has cluster ID {:#018x}{}", endpoint, choice.id_of(i),
                                            choice.is_foreign(i) ? ", and is not used" : ""));
    }
    out.push_back(std::move(alert));
}

void check_rollouts(std::vector<Alert>& out, const Rollouts& rollouts) {
    if (!rollouts.failure().empty()) {
        out.push_back(
            {.id = {"control_plane_unreachable"},
             .what = "This sidecar cannot reach the control plane; it keeps its config version and endpoints",
             .action = "Run `outrider ctl status`, and check the network connection to control.endpoints.",
             .details = {rollouts.failure()}});
    }

    const rollout::Participant& participant = rollouts.participant();
    const std::string version = "config version " + std::to_string(participant.committed().id.number);
    if (rollout::Lines why = participant.refusal(); !why.empty()) {
        out.push_back(
            {.id = {"config_version_not_served"},
             .severe = participant.suspended(),
             .what = "This sidecar is not serving the current " + version,
             .action = "Fix the local config file, or roll out a new config version (docs/rollouts.md).",
             .details = std::move(why)});
    }
    if (participant.distrusts_control_plane()) {
        out.push_back(
            {.id = {"config_version_untrusted"},
             .what =
                 "The current config version has no trusted signature, so new sidecars may respond with 503",
             .action =
                 "Run `outrider ctl rollout apply` with a --signing-key that is listed in "
                 "control.rollout_keys. If that list is empty, first add a key from `rollout keygen`."});
    }
    if (const std::string doubt = participant.doubt(); !doubt.empty()) {
        out.push_back({.id = {"config_version_unconfirmed"},
                       .what = "This sidecar started without the control plane and " + doubt,
                       .action = "Restore the control plane, or the network connection to control.endpoints. "
                                 "The sidecar then loads the current config version."});
    }
    if (!participant.disk_error().empty()) {
        out.push_back(
            {.id = {"state_directory_unwritable"},
             .what = "This sidecar cannot save its config version, so a restart requires the control plane",
             .action = "Free up disk space in the node.state directory, or fix its permissions.",
             .details = {participant.disk_error()}});
    }
    if (participant.file_overridden()) {
        out.push_back({.id = {"local_config_overridden"},
                       .what = "Route and cluster changes in the local config file have no effect because " +
                               version + " overrides them",
                       .action = std::string(rollout::kOverriddenAdvice)});
    }
    // A canary skips this alert. A new config version that adds a protection differs from the local config
    // file, so it would raise the alert on the canaries. A new alert would then fail the canary phase.
    if (const std::string how = rollout::describe(rollouts.participant().local_config());
        !how.empty() && !rollouts.participant().canary()) {
        out.push_back({.id = {"local_config_protections_differ"},
                       .what = "The local config file is " + how + " than the config version in use",
                       .action = "Compare them with `outrider ctl rollout diff FILE`. Then apply the file, "
                                 "or copy the config version's routes into the file and reload."});
    }
}

void check_hazards(std::vector<Alert>& out, const std::vector<config::Diagnostic>& hazards) {
    for (std::size_t i = 0; i < hazards.size() && i < kDetailsMax; ++i) {
        out.push_back(
            {.id = {"config_version_unsafe", hazards[i].key},
             .what = "The config version in use has an error in " + hazards[i].key +
                     ", which an earlier release accepted",
             .action = "Fix the error, and roll out a new config version with `outrider ctl rollout apply`.",
             .details = {config::to_string(hazards[i])}});
    }
    if (hazards.size() > kDetailsMax)
        out.back().details.push_back("The log lists all " + std::to_string(hazards.size()) + " errors.");
}

void check_expiry(std::vector<Alert>& out, const uv::IdentityFiles& files, WallTime now) {
    const auto context = files.identity()->context();
    if (!context || !files.valid() || !files.problem().empty()) return;
    for (const tls::Certificate& certificate : context->chain()) {
        if (!certificate.expires_soon(now)) continue;
        out.push_back({.id = {"tls_certificate_expiring"},
                       .what = "A certificate in [tls] expires at " + rfc3339(certificate.not_after),
                       .action = "Check the program that renews tls.certificate. TLS connections fail once "
                                 "the certificate expires."});
        return;
    }
}

void check_file(std::vector<Alert>& out, const Server& server) {
    if (const auto& rejection = server.configuration().rejection()) {
        out.push_back({.id = {"config_reload_rejected"},
                       .what = "The new configuration was rejected; the previous one remains in use",
                       .action = "Fix " + server.configuration().path() +
                                 ", then run `outrider reload` or send SIGHUP.",
                       .details = first_lines(rejection->messages),
                       .since = rejection->since});
    } else if (const std::string difference = server.configuration().file_difference(); !difference.empty()) {
        out.push_back({.id = {"config_file_not_reloaded"},
                       .what = "The file " + server.configuration().path() + " " + difference,
                       .action = std::string("Run `") +
                                 (server.pod().in_kubernetes ? "kubectl exec POD -c outrider -- " : "") +
                                 "outrider reload`, or restore the file. A restart uses the file as it is."});
    }
}

void check_restart(std::vector<Alert>& out, const Server& server) {
    std::vector<std::string> keys = server.configuration().pending_restart();
    if (const std::vector<std::string> logins = server.stores().changed_logins(); !logins.empty()) {
        keys.insert(keys.begin(), logins.begin(), logins.end());
        out.push_back(
            {.id = {"restart_required"},
             .what =
                 "A key store's password_file specifies a different login; the previous login remains in use",
             .action = "Restart all sidecars with the new `url` before the previous login stops working; in "
                       "Kubernetes, run `kubectl rollout restart`. Idempotency keys are not migrated to a "
                       "different database.",
             .details = std::move(keys)});
    } else if (!keys.empty()) {
        out.push_back({.id = {"restart_required"},
                       .what = "Some reloaded settings differ from those in use",
                       .action = "Restart the sidecar. These settings take effect only at startup.",
                       .details = std::move(keys)});
    }
}

void check_gossip(std::vector<Alert>& out, const Gossip& gossip) {
    if (gossip.isolated()) {
        out.push_back({.id = {"gossip_isolated"},
                       .what = "No member listed in gossip.join has responded",
                       .action = "Check that the addresses in gossip.join are correct, that gossip.keys "
                                 "matches the other members, and that both UDP and TCP are allowed."});
    }
    if (gossip.core().udp_blocked()) {
        out.push_back({.id = {"gossip_udp_blocked"},
                       .what = "UDP is blocked for gossip: members respond only over TCP",
                       .action = "Open the UDP port of gossip.listen between all members. Until then, "
                                 "callers take seconds longer to notice a drain."});
    }
}

}  // namespace

std::vector<std::string> first_lines(std::vector<std::string> lines, std::size_t count) {
    if (lines.size() <= count) return lines;
    const std::size_t missing = lines.size() - count;
    lines.resize(count);
    lines.push_back("and " + std::to_string(missing) + " more");
    return lines;
}

std::vector<Alert> AlertHistory::update(std::vector<Alert> alerts, WallTime now) {
    std::map<std::string, WallTime> since;
    for (Alert& alert : alerts) {
        const auto known = since_.find(alert.id.text);
        const WallTime first = known != since_.end() ? known->second : now;
        since[alert.id.text] = first;
        if (!alert.since) alert.since = first;
    }
    since_ = std::move(since);
    std::erase_if(alerts, [&](const Alert& alert) {
        return now.unix_micros - alert.since->unix_micros < alert.id.row.grace / 1us;
    });
    std::stable_sort(alerts.begin(), alerts.end(), [](const Alert& a, const Alert& b) {
        return a.failing() != b.failing() ? a.failing() : a.since->unix_micros < b.since->unix_micros;
    });
    if (!alerts.empty()) healthy_since_ = now;
    return alerts;
}

void collect_alerts(const std::vector<Alert>& alerts, Samples& samples) {
    // Several alerts can have the same ID, but a scrape must not contain a series twice. Report only the most
    // harmful alert for each ID.
    std::map<std::string, const Alert*> worst_by_id;
    for (const Alert& alert : alerts) {
        const Alert*& worst = worst_by_id[alert.id.text];
        if (worst == nullptr || alert.harm() > worst->harm()) worst = &alert;
    }
    for (const auto& [id, alert] : worst_by_id) {
        samples.gauge("alert", "1 while the admin UI shows this alert.", 1,
                      {{"id", id},
                       {"severity", is_critical(*alert) ? "critical" : "warning"},
                       {"kind", std::string(alert->id.row.id)},
                       {"harm", kHarmNames[static_cast<std::size_t>(alert->harm())]},
                       {"listener", alert->listener},
                       {"route", alert->route}});
    }
}

std::vector<Alert> find_alerts(const Server& server, const std::vector<Alert>& traffic,
                               const std::vector<StoreReport>& stores, WallTime now) {
    std::vector<Alert> out;
    if (const std::string reason = server.not_ready_reason(); !reason.empty()) {
        out.push_back({.id = {"sidecar_not_ready"},
                       .what = "This sidecar is not ready: " + reason,
                       .action = "Load balancers send it no new requests until /ready returns 200."});
    }
    out.insert(out.end(), traffic.begin(), traffic.end());
    for (const ClusterEntry& cluster : server.snapshot().clusters) {
        const std::vector<EndpointStatus> statuses = cluster.health->statuses();
        check_endpoints(out, server.snapshot(), cluster.settings->name, statuses);
        check_pipelining(out, *cluster.settings, statuses);
        check_echo(out, *cluster.settings, statuses);
        check_host(out, server.host_probe(), cluster);
        check_discovery(out, server.discovery(), *cluster.settings);
        check_waiting(out, cluster, server.pauses().current(), statuses);
    }
    add_group_alerts(out, server.leadership(), server.snapshot().settings);
    for (const Leadership::View& group : server.leadership().view())
        add_position_alerts(out, group);
    for (const ListenerEntry& listener : server.snapshot().listeners) {
        check_listener(out, listener, now);
        for (const RouteEntry& route : listener.routes) {
            check_keys(out, route, now);
            check_batch_queue(out, route, now);
        }
    }
    for (const Leadership::View& group : server.leadership().view())
        add_token_alert(out, group);
    for (const ReachWatch::Finding& finding : server.leadership().reach_findings())
        out.push_back({.id = {"guarded_listener_unreachable", finding.group},
                       .what = "Group " + finding.what,
                       .action = finding.action + "."});
    for (const StoreReport& store : stores)
        add_store_alerts(out, store);
    for (const StoreMove::Progress& move : server.stores().moves())
        out.push_back(move_alert(move));
    if (const std::string& problem = server.certificates().problem(); !problem.empty()) {
        out.push_back(
            {.id = {"tls_certificate_unusable"},
             .severe = !server.certificates().valid(),
             .what = "The [tls] certificate files cannot be used: " + problem,
             .action = "Check the program that renews them. /certificates shows the certificates in use."});
    }
    if (server.control() != nullptr && !server.control()->secret_refusal().empty()) {
        out.push_back(
            {.id = {"control_plane_secret_rejected"},
             .what = "The control plane rejects this sidecar because its secret is missing or wrong",
             .action = "Set control.secret to the control plane's secret, and restart the sidecar.",
             .details = {server.control()->secret_refusal()}});
    }
    if (server.control() != nullptr) check_cluster_ids(out, *server.control());
    if (server.rollouts() != nullptr) check_rollouts(out, *server.rollouts());
    check_hazards(out, server.configuration().hazards());
    if (server.gossip() != nullptr) check_gossip(out, *server.gossip());
    if (server.snapshot().settings.tls) check_expiry(out, server.certificates(), now);
    check_file(out, server);
    check_restart(out, server);
    return out;
}

}  // namespace outrider::proxy
