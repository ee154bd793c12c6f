#include "proxy/admin/alerts.h"

#include <algorithm>

#include "base/printable.h"
#include "control/rollout/own_files.h"
#include "proxy/admin/key_search.h"
#include "proxy/gossip/gossip.h"
#include "proxy/health/cluster_health.h"
#include "proxy/leadership/election_backend.h"
#include "proxy/rollout/rollouts.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

namespace {
using namespace std::chrono_literals;

constexpr std::size_t kDetailsMax = 10;
constexpr std::uint64_t kUnusableRequestsMin = 3;  // one may be a stranger's
constexpr std::uint64_t kStoreFullPercent = 80;    // as OutriderKeyStoreFull

std::uint64_t percent_of(std::uint64_t used, std::uint64_t limit) {
    return limit == 0 ? 0 : used * 100 / limit;
}

// A request that waits for a moment is normal, and so is an endpoint that has just been found.
constexpr Duration kGrace = 1s;
// A wrapper that restarts is back within this time.
constexpr Duration kWrapperGrace = 10s;

std::string pause_detail(policy::PauseState state) {
    if (state == policy::PauseState::kWaiting) return "The pause waits for the requests in flight.";
    return state == policy::PauseState::kPaused ? "The command runs."
                                                : "The application does not respond yet.";
}

void check_positions(std::vector<Alert>& out, const Leadership::View& group) {
    if (!group.loss.empty()) {
        out.push_back(
            {"old data " + group.group, false, "Group " + group.group + ": " + group.loss,
             "Check the application's storage, and copy its data from a replica that has those writes. "
             "If no write is missing, make its health check and its reads report the current position. "
             "Later falls renew this alert; its positions are those that last ended a term."});
    }
    if (group.gap) {
        out.push_back({"gap " + group.group, false, "Group " + group.group + ": " + describe(*group.gap),
                       "Save the former leader's data before you attach it again, and recover the missing "
                       "writes from it."});
    }
    if (group.deadlock) {
        out.push_back({"stale " + group.group, true,
                       "Group " + group.group + ": " + describe(*group.deadlock),
                       remedy(*group.deadlock, group.group)});
    }
}

void check_cluster(std::vector<Alert>& out, const Server& server, const ClusterEntry& cluster) {
    const std::string& name = cluster.settings->name;
    const std::vector<EndpointStatus> statuses = cluster.health->statuses();
    const std::string discovery = server.discovery().failure(name);
    const bool of_service =
        cluster.settings->discover && cluster.settings->discover->kind == config::DiscoverKind::kKubernetes;
    std::size_t usable = 0;
    Alert endpoints{"endpoints " + name, false, {}, {}};
    for (const EndpointStatus& status : statuses) {
        if (status.usable) {
            ++usable;
            continue;
        }
        if (endpoints.details.size() < kDetailsMax)
            endpoints.details.push_back(status.id + " is " + status.state + ": " + status.reason);
        if (status.since.unix_micros != 0 &&
            (!endpoints.since || status.since.unix_micros < endpoints.since->unix_micros)) {
            endpoints.since = status.since;
        }
    }
    if (usable == 0 && std::ranges::any_of(statuses, &EndpointStatus::busy)) {
        endpoints.what = "Cluster " + name + ": health checks time out, but requests are still served";
        endpoints.action = "Give the application more capacity, or raise the check's timeout.";
    } else if (usable == 0) {
        // A cluster that no route reaches fails no request.
        endpoints.failing = server.snapshot().reachable_names.contains(name) || name.ends_with(kLeaderSuffix);
        endpoints.what = "Cluster " + name + ": no endpoint is usable";
        endpoints.action = statuses.empty()
                               ? "Look at the cluster's endpoints in the configuration, and at their source."
                               : "Look at the application on these endpoints. Until one is healthy, "
                                 "requests wait and then get 502 or 503.";
    } else {
        endpoints.what = "Cluster " + name + ": " + std::to_string(statuses.size() - usable) + " of " +
                         count_of(statuses.size(), "endpoint") + " out";
        endpoints.action = "Look at the application on them. The others take their requests meanwhile.";
    }
    // check_groups() reports a missing leader, and a cold standby's program.
    const bool expected = statuses.empty() ? name.ends_with(kLeaderSuffix)
                                           : std::ranges::any_of(statuses, &EndpointStatus::cold);
    if (!expected && (usable != statuses.size() || statuses.empty())) out.push_back(std::move(endpoints));
    const auto& source = cluster.settings->discover;
    if (!discovery.empty() && source &&
        (source->kind == config::DiscoverKind::kRegistry || source->kind == config::DiscoverKind::kGossip)) {
        out.push_back({"discovery " + name,
                       false,
                       "Cluster " + name + ": " + config::to_string(*source) + " does not respond",
                       "Correct the cause above. The endpoints known before stay in use.",
                       {discovery}});
    } else if (!discovery.empty() && of_service) {
        out.push_back(
            {"discovery " + name, false, "Cluster " + name + ": " + discovery,
             "Correct this cause. While the API server does not respond or refuses, the endpoints known "
             "before stay in use."});
    } else if (!discovery.empty()) {
        out.push_back({"discovery " + name,
                       false,
                       "Cluster " + name + ": the DNS lookup failed",
                       "Look at the name and at the resolver. The endpoints known before stay in use.",
                       {discovery}});
    }
    std::int64_t waiting = 0;
    for (const ClusterMetrics& metrics : cluster.metrics)
        waiting += metrics.pending->value();
    const Pauses::Pause* const pause = server.pauses().current();
    if (pause != nullptr && std::ranges::count(pause->clusters, name) != 0) {
        out.push_back({"paused " + name,
                       false,
                       "Cluster " + name + " is paused and holds " +
                           count_of(static_cast<std::uint64_t>(waiting), "request"),
                       "`outrider pause` restarts the application. The pause ends by itself, at the latest "
                       "at its timeout.",
                       {pause_detail(pause->course.state())},
                       pause->since});
    } else if (waiting > 0) {
        out.push_back(
            {"waiting " + name,
             usable == 0,
             "Cluster " + name + ": " + count_of(static_cast<std::uint64_t>(waiting), "request") +
                 (waiting == 1 ? " waits" : " wait") + " for an endpoint or a connection",
             usable == 0
                 ? "They go on as soon as an endpoint is usable."
                 : "The endpoints are slower than requests come, or limits.max_connections is too low.",
             {},
             {},
             kGrace});
    }
}

std::string wrapper_advice(const std::string& group) {
    return "Start the program with `outrider exec --group " + group +
           " -- PROGRAM` beside each member, and compare its --admin with admin.listen.";
}

Alert no_leader_alert(const config::LeadershipSettings& settings, const Leadership::View& view) {
    const std::string& group = settings.name;
    Alert alert{
        "no leader " + group, true, "This sidecar knows no leader of " + group,
        "Run `outrider ctl leadership list` at each member. A member leads only while its application is "
        "healthy and it reaches "};
    alert.action +=
        settings.backend == config::LeadershipBackend::kKubernetes
            ? "the API server. After the Lease is created, the members first wait for one `lease`."
            : "a majority: look at the UDP ports and the secret.";
    // Each orderly change has a moment without a leader.
    alert.grace = kGrace;
    if (!view.detail.empty()) alert.details.push_back("This member: " + view.detail);
    if (view.routed) alert.action += " Until then requests on guarded routes wait and get 503.";
    if (view.lacks_wrapper) {
        alert.what += ", and no wrapper is connected";
        alert.action = wrapper_advice(group);
    } else if (view.port_taken || !view.program_problem.empty()) {
        alert.action =
            "A member stands aside while its program cannot run: see the alert about the program. "
            "Run `outrider ctl leadership list` at the other members.";
    }
    return alert;
}

void check_standby(std::vector<Alert>& out, const Leadership::View& view) {
    const std::string& name = view.group;
    const std::string group = "Group " + name + ": ";
    if (!view.standby_mismatch.empty()) {
        out.push_back(
            {"standby " + name, true, group + view.standby_mismatch,
             "Give all members the same `standby`, and restart those that change. While a hot member "
             "leads, no wrapper starts the program. While a cold one leads, it may run twice."});
    }
    if (view.port_taken) {
        out.push_back({"port " + name, true, group + view.detail,
                       "Stop that process: it may be a second copy of the program (`ss -ltnp` names it). "
                       "Until then this member does not lead."});
    }
    if (!view.program_problem.empty()) {
        out.push_back({"program " + name,
                       view.leads && !view.admits,
                       group + view.program_problem,
                       "Read the output of `outrider exec`." +
                           std::string(view.routed ? " If the program runs well, look at the cluster's "
                                                     "health check and at --start-timeout."
                                                   : ""),
                       {"This member: " + view.detail}});
    }
    if (view.several_wrappers) {
        out.push_back({"wrappers " + name, false, group + "several wrappers are connected to this sidecar",
                       "Give each `outrider exec` the --admin of its own sidecar."});
    }
    if (view.lacks_wrapper && !view.leader.empty()) {
        out.push_back({"no wrapper " + name, false,
                       group + "this member cannot take over, because it has no wrapper",
                       wrapper_advice(name)});
        out.back().grace = kWrapperGrace;
    }
}

// A group that has lost a voter works as before, until it loses the next one.
void check_voters(std::vector<Alert>& out, const config::LeadershipSettings& group,
                  const std::map<std::string, bool>& running) {
    Alert alert{
        "voters " + group.name,
        false,
        {},
        "Start the member, or look at its UDP port and its secret. Without a majority of its voters the "
        "group has no leader."};
    for (const config::LeadershipSettings::Member& member : group.members) {
        if (!running.contains(member.name))
            alert.details.push_back(member.name + " at " + config::to_string(member.address) + " is silent");
    }
    if (alert.details.empty()) return;
    alert.what = "Group " + group.name + ": " + std::to_string(alert.details.size()) + " of " +
                 count_of(group.members.size(), "voter") + (alert.details.size() == 1 ? " does" : " do") +
                 " not respond";
    out.push_back(std::move(alert));
}

void check_groups(std::vector<Alert>& out, const Server& server) {
    const std::vector<Leadership::View> views = server.leadership().view();
    for (const config::LeadershipSettings& group : server.snapshot().settings.leadership) {
        const auto belongs = [&](const Leadership::View& view) {
            return view.group.substr(0, view.group.find('/')) == group.name;
        };
        const Leadership::View& first = *std::ranges::find_if(views, belongs);
        if (std::ranges::none_of(views,
                                 [&](const auto& view) { return belongs(view) && !view.leader.empty(); }))
            out.push_back(no_leader_alert(group, first));
        if (group.backend == config::LeadershipBackend::kKubernetes && !first.problem.empty()) {
            out.push_back({"lease " + group.name, first.leader.empty(),
                           "Group " + group.name + ": " + first.problem,
                           "Run `kubectl describe lease " + group.name +
                               "`. A leader that cannot renew the Lease "
                               "stops when its lease ends."});
            out.back().grace = kGrace;
        }
        if (const std::string key = server.leadership().unproven_key(group.name); !key.empty()) {
            out.push_back(
                {"unproven " + group.name,
                 key.ends_with("/leader"),
                 "Group " + group.name + ": a record in the quorum does not prove the group's secret",
                 "Give all members a `secret` in common, and each service its own group name. If no running "
                 "sidecar wrote this key, close the quorum to strangers, and delete the key.",
                 {printable_text(key, 400)}});
        }
        check_standby(out, first);
        check_voters(out, group, server.leadership().members(group.name));
    }
}

void check_listener(std::vector<Alert>& out, const ListenerEntry& listener, WallTime now) {
    const std::optional<std::string> peer = listener.dropped_forwarding->recent_detail(now);
    if (!peer) return;
    const std::string& name = listener.settings->name;
    out.push_back({"forwarding " + name, false,
                   "Listener " + name + " drops X-Forwarded-For and X-Forwarded-Proto from " + *peer,
                   std::string(kDroppedForwarding.advice)});
}

void check_keys(std::vector<Alert>& out, const RouteEntry& route, WallTime now) {
    if (!route.idempotency) return;
    const std::string& name = route.settings->name;
    if (const std::optional<std::string> why = route.idempotency->keyless.recent_detail(now)) {
        out.push_back({"keyless " + name,
                       false,
                       "Route " + name + ": the application accepted a request that has no key",
                       std::string(kKeylessRequest.advice),
                       {*why}});
    }
    if (const std::optional<std::string> why = route.idempotency->unreadable.recent_detail(now)) {
        out.push_back({.id = "unreadable " + name,
                       .failing = true,
                       .what = "Route " + name + ": a stored response cannot be read",
                       .action = std::string(kUnreadableResponse.advice),
                       .details = {*why}});
    }
    const auto total = [&](filters::KeyOutcome outcome) {
        std::uint64_t sum = 0;
        for (const auto& worker : route.idempotency->metrics)
            sum += worker[static_cast<std::size_t>(outcome)]->value();
        return sum;
    };
    using enum filters::KeyOutcome;
    const auto since_reload = [&](filters::KeyOutcome outcome) {
        return total(outcome) - route.idempotency->counted_before[static_cast<std::size_t>(outcome)];
    };
    if (route.settings->idempotency->content() && since_reload(kUnprotected) >= kUnusableRequestsMin &&
        since_reload(kFirst) + since_reload(kReplayed) == 0) {
        out.push_back({"unprotected " + name, false,
                       "Route " + name + ": every request so far was forwarded without protection",
                       "Compare the route's `cookies`, `scope` and `max_request` with what clients send."});
    }
    // With `require` the application sees no such request, so it cannot tell the sender from a stranger.
    if (route.settings->idempotency->webhook() &&
        total(kMissing) + total(kMalformed) >= kUnusableRequestsMin &&
        total(kFirst) + total(kReplayed) == 0) {
        out.push_back({"refused " + name, true,
                       "Route " + name + ": every delivery so far was refused for lack of a usable key",
                       "Compare the route's `key` with what the sender sends. The 400 in the sender's log "
                       "names the value."});
    }
}

void check_token(std::vector<Alert>& out, const Leadership::View& group) {
    if (group.token_doubt.empty()) return;
    out.push_back({"clocks " + group.group,
                   false,
                   "Group " + group.group + ": the members' clocks did not agree, so token " +
                       std::to_string(group.token) + " may be too low",
                   std::string(kTokenDoubtAdvice),
                   {group.token_doubt}});
}

void check_rollouts(std::vector<Alert>& out, const Rollouts& rollouts) {
    if (!rollouts.failure().empty()) {
        out.push_back({"quorum",
                       false,
                       "This sidecar has lost the quorum; its version and its endpoints stay",
                       "Run `outrider ctl status`, and look at the network to control.endpoints.",
                       {rollouts.failure()}});
    }
    const rollout::Participant& participant = rollouts.participant();
    const std::string version = "version " + std::to_string(participant.committed().id.number);
    if (participant.resting()) {
        out.push_back(
            {"crashes", true, "This sidecar crashed three times with " + version + ", so it responds 503",
             "It tries again after a minute, or with a new version. Read its last log, and look at its "
             "memory limit; SIGKILL counts as a crash. If other sidecars crash too, undo the version."});
    } else if (rollout::Lines why = participant.refusal(); !why.empty()) {
        out.push_back(
            {"version", participant.suspended(), "This sidecar does not serve the current " + version,
             "Correct the sidecar's own file, or roll out a new version (docs/recipes/rollouts.md).",
             std::move(why)});
    }
    if (participant.distrusts_quorum()) {
        out.push_back(
            {"signature", false,
             "The current version lacks a trusted signature, so a new sidecar may respond 503",
             "Run `outrider ctl rollout apply` with a --signing-key that control.rollout_keys names."});
    }
    if (const std::string doubt = participant.doubt(); !doubt.empty()) {
        out.push_back({"unconfirmed", false, "This sidecar started without the quorum and " + doubt,
                       "Repair the quorum, or the network to control.endpoints. The sidecar then takes the "
                       "current version."});
    }
    if (!participant.disk_error().empty()) {
        out.push_back({"state",
                       false,
                       "This sidecar cannot store its version, so a restart needs the quorum",
                       "Make room in node.state, or correct its permissions.",
                       {participant.disk_error()}});
    }
    if (participant.file_overridden()) {
        out.push_back({.id = "overridden",
                       .failing = false,
                       .what = "The file's changed routes and clusters have no effect, because " + version +
                               " overrides them",
                       .action = std::string(rollout::kOverriddenAdvice)});
    }
    // An alert that only canaries have would undo each trial that adds a guardrail.
    if (const std::string how = rollout::describe(rollouts.participant().own_file());
        !how.empty() && !rollouts.participant().canary()) {
        out.push_back({"own file", false,
                       "The own file is " + how + " than the version that this sidecar serves",
                       "Compare them with `outrider ctl rollout diff FILE`. Then apply the file, or put the "
                       "version's routes into the file and reload."});
    }
}

// Issuers renew a certificate with a tenth of its life left at the latest, most of them much earlier.
void check_expiry(std::vector<Alert>& out, const uv::IdentityFiles& files, WallTime now) {
    const auto context = files.identity()->context();
    if (!context || !files.valid() || !files.problem().empty()) return;
    for (const tls::Certificate& certificate : context->chain()) {
        const std::int64_t end = certificate.not_after.unix_micros;
        if (end - now.unix_micros > (end - certificate.not_before.unix_micros) / 10) continue;
        out.push_back({"expiry", false, "A certificate of [tls] expires at " + rfc3339(certificate.not_after),
                       "Look at the program that renews tls.certificate. TLS fails after the expiry."});
        return;
    }
}

void check_file(std::vector<Alert>& out, const Server& server) {
    if (const auto& rejection = server.rejection()) {
        std::vector<std::string> why = rejection->messages;
        if (why.size() > kDetailsMax) why.resize(kDetailsMax);
        out.push_back({"configuration", false, "The new configuration was rejected; the old one stays in use",
                       "Correct " + server.config_path() + ", then run `outrider reload` or send SIGHUP.",
                       std::move(why), rejection->since});
    } else if (const std::string difference = server.file_difference(); !difference.empty()) {
        out.push_back({"file", false, "The file " + server.config_path() + " " + difference,
                       std::string("Run `") +
                           (server.pod().in_kubernetes ? "kubectl exec POD -c outrider -- " : "") +
                           "outrider reload`, or restore the file. A restart uses the file as it is."});
    }
    if (std::vector<std::string> keys = server.pending_restart(); !keys.empty()) {
        out.push_back({"restart", false, "Some reloaded settings differ from those in use",
                       "Restart the sidecar: these settings take effect only at a start.", std::move(keys)});
    }
}

void check_unknown_keys(std::vector<Alert>& out, const StoreReport& store) {
    const std::uint64_t unknown = store.status.unknown.value_or(0);
    if (unknown == 0) return;
    Alert alert{"unknown " + store.name, false,
                "Store " + store.name + ": the outcome of " + count_of(unknown, "key") + " is unknown",
                "Run `outrider keys list --state unknown`, and look each request up in the application after "
                "its attempt_end. Then run `outrider keys resolve KEY` with --executed if the request took "
                "effect, and with --not-executed only if it did not (docs/recipes/unknown-keys.md)."};
    for (const idempotency::KeyView& key : store.unknown_keys)
        alert.details.push_back(entry_text(key) + ": " + std::string(cause_text(key.why)));
    if (const std::size_t named = alert.details.size(); named != 0 && unknown > named)
        alert.details.push_back("and " + std::to_string(unknown - named) + " more");
    out.push_back(std::move(alert));
}

void check_gossip(std::vector<Alert>& out, const Gossip& gossip) {
    if (gossip.isolated()) {
        out.push_back({.id = "gossip isolated",
                       .what = "No member of gossip.join has responded",
                       .action = "Check the addresses in gossip.join, that gossip.keys match those of the "
                                 "others, and that UDP and TCP pass.",
                       .grace = 10s});
    }
    if (gossip.core().udp_blocked()) {
        out.push_back({"gossip udp", false, "Gossip's UDP is blocked: members respond only by TCP",
                       "Open the UDP port of gossip.listen between all members. Until then, callers notice a "
                       "drain seconds late."});
    }
}

void check_room(std::vector<Alert>& out, const StoreReport& store) {
    const idempotency::StoreStatus& status = store.status;
    const std::string advice =
        status.kind == "log" ? "Raise max_disk, enlarge the disk, or shorten the routes' window."
                             : "Raise max_memory, shorten the routes' window, or keep the keys on a disk.";
    if (status.keys_kept_for) {
        out.push_back({.id = "window " + store.name,
                       .what = "Store " + store.name + " is full, and keeps keys for only " +
                               rough_duration(*status.keys_kept_for),
                       .action = "A later retry is executed again. " + advice});
    }
    if (status.responses_kept_for) {
        out.push_back({.id = "responses " + store.name,
                       .what = "Store " + store.name + " is full, and keeps responses for only " +
                               rough_duration(*status.responses_kept_for),
                       .action = "A later retry gets 409 instead of its response. " + advice});
    }
    // A short burst into an empty store is no reason for an alert.
    constexpr std::uint64_t kForecastFromPercent = 5;
    const auto& shortage = status.shortage;
    if (shortage && 100 * shortage->used_bytes >= kForecastFromPercent * shortage->limit_bytes) {
        const bool of_index = status.kind == "log" && !shortage->of_disk;
        out.push_back({.id = "forecast " + store.name,
                       .what = "Store " + store.name + ": " + forecast_text(*shortage),
                       .action = of_index ? "Raise max_memory, or shorten the routes' window." : advice});
    }
}

void check_store(std::vector<Alert>& out, const StoreReport& store) {
    const std::string& name = store.name;
    const idempotency::StoreStatus& status = store.status;
    if (!status.ok) {
        out.push_back(
            {"store " + name,
             true,
             "Store " + name + (status.full ? " is full, and refuses new keys" : " does not work"),
             "Requests with an idempotency key are refused, or run unprotected, until it works again.",
             {status.problem}});
    }
    if (!status.risks.empty() && status.kind == "log") {
        out.push_back(
            {"damaged " + name, false, "Store " + name + " may have lost keys: its log is damaged",
             "Each lost record belongs to one key, whose retry may be executed again or get 409. Check "
             "the disk, and look for duplicates in the application. Then delete the *.damaged files, "
             "which may hold responses; that ends this alert.",
             status.risks});
    } else if (!status.risks.empty()) {
        out.push_back(
            {"risks " + name, false, "Store " + name + " may lose keys",
             "Change these settings of the store's server: the retry of a lost key is executed again.",
             status.risks});
    }
    if (const auto percent = percent_of(status.memory_bytes, status.memory_bytes_max);
        percent >= kStoreFullPercent) {
        out.push_back({"full " + name, false, "Store " + name + " is " + std::to_string(percent) + " % full",
                       std::string("Raise ") + (status.kind == "redis" ? "Redis's maxmemory" : "max_memory") +
                           ", or shorten the routes' window. A full store loses responses, and refuses new "
                           "keys with 503."});
    }
    if (const auto percent = percent_of(status.volume_bytes, status.volume_bytes_max);
        percent >= kStoreFullPercent) {
        out.push_back({"volume " + name, false,
                       "The disk of store " + name + " is " + std::to_string(percent) + " % full",
                       "Enlarge the disk, or delete other files on it, but none of the store's. "
                       "With a full disk the store refuses new keys with 503."});
    }
    check_room(out, store);
    check_unknown_keys(out, store);
}

}  // namespace

std::string count_of(std::uint64_t n, const std::string& noun) {
    return std::to_string(n) + " " + noun + (n == 1 ? "" : "s");
}

std::vector<Alert> AlertHistory::update(std::vector<Alert> alerts, WallTime now) {
    std::map<std::string, WallTime> since;
    for (Alert& alert : alerts) {
        const auto known = since_.find(alert.id);
        const WallTime first = known != since_.end() ? known->second : now;
        since[alert.id] = first;
        if (!alert.since) alert.since = first;
    }
    since_ = std::move(since);
    std::erase_if(alerts, [&](const Alert& alert) {
        return now.unix_micros - alert.since->unix_micros < alert.grace / 1us;
    });
    std::stable_sort(alerts.begin(), alerts.end(), [](const Alert& a, const Alert& b) {
        return a.failing != b.failing ? a.failing : a.since->unix_micros < b.since->unix_micros;
    });
    if (!alerts.empty()) well_since_ = now;
    return alerts;
}

std::vector<Alert> find_alerts(const Server& server, const std::vector<Alert>& traffic,
                               const std::vector<StoreReport>& stores, WallTime now) {
    std::vector<Alert> out;
    if (const std::string reason = server.not_ready_reason(); !reason.empty()) {
        out.push_back({"ready", false, "This sidecar is not ready: " + reason,
                       "Load balancers send it nothing new until /ready returns 200."});
    }
    out.insert(out.end(), traffic.begin(), traffic.end());
    for (const ClusterEntry& cluster : server.snapshot().clusters)
        check_cluster(out, server, cluster);
    check_groups(out, server);
    for (const Leadership::View& group : server.leadership().view())
        check_positions(out, group);
    for (const ListenerEntry& listener : server.snapshot().listeners) {
        check_listener(out, listener, now);
        for (const RouteEntry& route : listener.routes)
            check_keys(out, route, now);
    }
    for (const Leadership::View& group : server.leadership().view())
        check_token(out, group);
    for (const ReachWatch::Finding& finding : server.leadership().reach_findings())
        out.push_back({"reach " + finding.group, true, "Group " + finding.what, finding.action + "."});
    for (const StoreReport& store : stores)
        check_store(out, store);
    if (const std::string& problem = server.certificates().problem(); !problem.empty()) {
        out.push_back({"certificates", false, "The files of [tls] cannot be used: " + problem,
                       "Look at the program that renews them. /certificates shows the certificates in use."});
    }
    if (server.quorum() != nullptr && !server.quorum()->secret_refusal().empty()) {
        out.push_back({"quorum secret",
                       false,
                       "The quorum refuses this sidecar, whose secret is missing or wrong",
                       "Set control.secret to the secret of the quorum's nodes, and restart the sidecar.",
                       {server.quorum()->secret_refusal()}});
    }
    if (server.rollouts() != nullptr) check_rollouts(out, *server.rollouts());
    if (server.gossip() != nullptr) check_gossip(out, *server.gossip());
    if (server.snapshot().settings.tls) check_expiry(out, server.certificates(), now);
    check_file(out, server);
    return out;
}

}  // namespace outrider::proxy
