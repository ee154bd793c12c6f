#include "cli/check/findings.h"

#include <algorithm>
#include <map>
#include <set>

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "base/alert_table.h"
#include "base/contains.h"
#include "base/rfc3339.h"
#include "base/terminal.h"
#include "cli/inject/workload.h"
#include "config/text/syntax.h"

namespace outrider::cli {
namespace {
namespace findings {

using enum CheckResult::Level;
using Names = std::set<std::string>;

// Maps each value of some property to the pods that have it.
using PodsByValue = std::map<std::string, Names>;

// A pod that has been unready for longer than this counts as stuck rather than starting.
constexpr std::int64_t kStartSecondsMax = 300;

std::string listed(const Names& names) {
    return names.empty() ? "none" : fmt::to_string(fmt::join(names, ", "));
}

std::string listed(const PodsByValue& groups) {
    std::vector<std::string> parts;
    for (const auto& [value, pods] : groups)
        parts.push_back(value + " on " + listed(pods));
    return fmt::to_string(fmt::join(parts, "; "));
}

const Json& condition(const Json& object, const char* type) {
    static const Json null;
    for (const Json& one : items_of(at(object, "status", "conditions"))) {
        if (at(one, "type") == type) return one;
    }
    return null;
}

bool is_ready(const AskedPod& pod) {
    return at(condition(pod.object, "Ready"), "status") == "True";
}

bool is_rolling_out(const Json& workload) {
    const Json& strategy = at(workload, "spec", "updateStrategy");
    if (at(workload, "spec", "paused") == true || at(strategy, "type") == "OnDelete") return false;
    const Json& status = at(workload, "status");
    if (number_of(at(status, "observedGeneration")) < number_of(at(workload, "metadata", "generation")))
        return true;
    const Json& progress = at(condition(workload, "Progressing"), "reason");
    if (progress == "ProgressDeadlineExceeded") return false;

    const std::int64_t updated = number_of(at(status, "updatedReplicas"));
    const std::int64_t wanted = number_of(at(workload, "spec", "replicas"), 1);
    const bool last_pod_starts =
        number_of(at(status, "readyReplicas")) < wanted &&
        (progress == "ReplicaSetUpdated" || at(status, "currentRevision") != at(status, "updateRevision"));
    const std::int64_t held_back = number_of(at(strategy, "rollingUpdate", "partition"));
    return updated + held_back < std::max(wanted, number_of(at(status, "replicas"))) || last_pod_starts;
}

// Returns true for a pod that gets no requests yet and shows no sign of failing.
bool is_starting(const WorkloadSurvey& survey, const AskedPod& pod) {
    if (is_ready(pod) || !is_rolling_out(survey.workload)) return false;
    for (const char* key : {"initContainerStatuses", "containerStatuses"}) {
        for (const Json& container : items_of(at(pod.object, "status", key))) {
            const std::string reason = text_of(at(container, "state", "waiting", "reason"));
            if (number_of(at(container, "restartCount")) != 0 ||
                (!reason.empty() && reason != "PodInitializing" && reason != "ContainerCreating"))
                return false;
        }
    }
    const auto created = parse_rfc3339(text_of(at(pod.object, "metadata", "creationTimestamp")));
    return created && survey.now.unix_seconds() - created->unix_seconds() < kStartSecondsMax;
}

// Returns 0 if the pod has no port with the target's name.
std::int64_t target_port(const Json& service_port, const Json& pod) {
    const Json& target = at(service_port, "targetPort");
    if (!target.is_string()) return number_of(target, number_of(at(service_port, "port")));
    for (const char* key : {"containers", "initContainers"}) {
        for (const Json& container : items_of(at(pod, "spec", key))) {
            const Json& port = named(at(container, "ports"), text_of(target));
            if (!port.is_null()) return number_of(at(port, "containerPort"));
        }
    }
    return 0;
}

bool is_application_port(const Json& overview, std::int64_t port) {
    for (const Json& cluster : items_of(at(overview, "clusters"))) {
        for (const Json& endpoint : items_of(at(cluster, "endpoints"))) {
            const auto address = config::parse_host_port(text_of(at(endpoint, "endpoint")));
            if (address && address->port == port && config::is_local_destination(address->host)) return true;
        }
    }
    return false;
}

// Returns null if the route does not use idempotency keys, or if its store has not reported yet.
const Json& store_of(const Json& overview, const Json& route) {
    static const Json null;
    for (const Json& store : items_of(at(overview, "stores"))) {
        if (at(store, "store") == at(route, "keys", "store")) return store;
    }
    return null;
}

// Groups the pods by the PostgreSQL databases that they use, identified by name and server start time. The
// store identity is not enough, because a restored dump has the same identity as the original. Addresses do
// not work either, because one database may be reached both directly and through a connection pooler. A pod
// is left out if its database is down.
PodsByValue pods_by_databases(const std::vector<const AskedPod*>& pods) {
    PodsByValue out;
    for (const AskedPod* pod : pods) {
        Names databases;
        bool all_known = true;
        for (const Json& route : items_of(at(pod->overview, "routes"))) {
            const Json& store = store_of(pod->overview, route);
            if (at(store, "kind") != "postgres") continue;
            all_known &= store.contains("database");
            databases.insert(fmt::format("{} (server started {})", text_of(at(store, "database")),
                                         text_of(at(store, "server_started"))));
        }
        if (all_known && !databases.empty()) out[listed(databases)].insert(name_of(pod->object));
    }
    return out;
}

class Checks {
  public:
    explicit Checks(const WorkloadSurvey& survey)
        : survey_(survey), difference_(is_rolling_out(survey.workload) ? kNote : kFinding) {
        for (const AskedPod& pod : survey.pods) {
            if (!pod.overview.is_null()) asked_.push_back(&pod);
        }
    }

    std::vector<CheckResult> run() {
        for (const AskedPod& pod : survey_.pods)
            check_pod(pod);
        check_sidecars();
        if (asked_.empty()) return results_;
        check_stores();
        check_files();
        check_leaders();
        check_services();
        return results_;
    }

  private:
    void add(const char* check, CheckResult::Level level, std::string what, std::string action = {}) {
        results_.push_back(
            {.check = check, .level = level, .what = std::move(what), .action = std::move(action)});
    }
    void add_brief_finding(const char* check, std::string what, std::string action) {
        add(check, kFinding, std::move(what), std::move(action));
        results_.back().may_be_brief = true;
    }

    void check_pod(const AskedPod& pod);
    void check_sidecars();
    void check_stores();
    void check_files();
    void check_leaders();
    void check_services();

    const WorkloadSurvey& survey_;

    // The level at which differences between pods are reported. Pods may legitimately differ during a
    // rollout.
    const CheckResult::Level difference_;

    std::vector<const AskedPod*> asked_;
    std::vector<CheckResult> results_;
};

void Checks::check_pod(const AskedPod& pod) {
    const std::string name = name_of(pod.object);
    const bool starting = is_starting(survey_, pod);
    const std::string look =
        fmt::format("Run `kubectl describe pod {0}` and `kubectl logs {0} -c outrider`.", shell_word(name));
    if (pod.failure.find("pods/exec") != std::string::npos) {
        add("pod", kFinding, name + " cannot be queried: " + pod.failure,
            "You need permission to `create` pods/exec in this namespace.");
    } else if (starting) {
        add("pod", kNote, name + " is still starting and was not fully checked",
            "Check again after the rollout.");
    } else if (!pod.failure.empty()) {
        add_brief_finding("pod", name + " cannot be queried: " + pod.failure, look);
    } else if (!is_ready(pod)) {
        add_brief_finding("pod", name + " is not ready", look);
    }

    for (const Json& alert : items_of(at(pod.overview, "alerts"))) {
        const AlertRow row = alert_row_of(text_of(at(alert, "id")));
        const AlertRow::Check check = row.check;
        const std::string what = name + ": " + text_of(at(alert, "what"));
        const std::string action = text_of(at(alert, "action"));
        if (row.id.empty()) {
            // Treat an unknown alert as a finding, even if no request is failing. It might mean that requests
            // can be executed twice.
            add("alert", kFinding, what,
                "This release does not know that alert. Run `outrider check` from the same release as the "
                "pod.");
        } else if (check == AlertRow::Check::kIfLasting) {
            add_brief_finding("alert", what, "Fix the cause that this pod's alert describes.");
        } else if (check == AlertRow::Check::kFinding) {
            // Report these alerts immediately instead of rechecking them. Some of them clear after a quiet
            // minute even though their cause remains.
            add("alert", kFinding, what, action);
        } else if (check == AlertRow::Check::kNote) {
            add("alert", kNote, what, action);
        } else if (at(alert, "failing") == true && !starting) {
            add_brief_finding("alert", what, action);
        }
    }
}

void Checks::check_sidecars() {
    Names without;
    for (const AskedPod& pod : survey_.pods) {
        if (!has_sidecar(pod.object)) without.insert(name_of(pod.object));
    }
    if (!has_sidecar(at(survey_.workload, "spec", "template"))) {
        add("sidecar", kFinding, "the workload has no sidecar", "Apply the output of `outrider inject`.");
    } else if (asked_.empty()) {
        add_brief_finding("sidecar", "no sidecar has responded",
                          "Check again when a pod with a sidecar is running and reachable.");
    } else if (!without.empty()) {
        add("sidecar", difference_, "these pods have no sidecar: " + listed(without),
            "Wait for the rollout to finish, or delete these pods.");
    } else {
        add("sidecar", kOk, "all pods have a sidecar");
    }
}

void Checks::check_stores() {
    PodsByValue by_stores;
    PodsByValue by_namespaces;
    std::map<std::string, Names> namespaces_by_route;
    Names unidentified;
    for (const AskedPod* pod : asked_) {
        Names stores;
        Names namespaces;
        for (const Json& route : items_of(at(pod->overview, "routes"))) {
            const Json& keys = at(route, "keys");
            if (keys.is_null()) continue;
            const Json& store = store_of(pod->overview, route);
            const std::string identity = text_of(at(store, "identity"));
            stores.insert(identity.empty() ? "" : text_of(at(store, "kind")) + " " + identity);
            namespaces_by_route[text_of(at(route, "name"))].insert(text_of(at(keys, "namespace")));
            namespaces.insert('"' + text_of(at(keys, "namespace")) + '"');
        }

        const std::string name = name_of(pod->object);
        if (!namespaces.empty()) by_namespaces[listed(namespaces)].insert(name);
        if (!stores.contains("")) {
            by_stores[listed(stores)].insert(name);
        } else if (!is_starting(survey_, *pod)) {
            unidentified.insert(name);
        }
    }

    const char* const share =
        "Give all pods the same Redis or PostgreSQL with `outrider inject --keys-secret`. After changing the "
        "address in that Secret, restart all pods.";
    const std::string first = by_stores.empty() ? "" : by_stores.begin()->first;
    if (by_stores.size() > 1) {
        add("store", kFinding,
            "the pods use different key stores, so a retry may be executed twice: " + listed(by_stores),
            share);
    } else if (!unidentified.empty()) {
        add_brief_finding("store", "the key store has not reported its identity to " + listed(unidentified),
                          "Make sure that the key store is working. For PostgreSQL, apply `outrider schema "
                          "postgres` again.");
    } else if (const PodsByValue by_databases = pods_by_databases(asked_); by_databases.size() > 1) {
        // This finding may be temporary. After a database restart or failover, a pod still reports the
        // server's previous start time until it polls the database again.
        add_brief_finding("store",
                          "the pods use different copies of a database, so a retry may be executed twice: " +
                              listed(by_databases),
                          share);
    } else if (by_namespaces.empty()) {
        add("store", kNote, "no route uses idempotency keys, so every retry is executed");
    } else if (first.starts_with("memory")) {
        add("store", kNote, "idempotency keys are stored in the pod's memory and are lost with the pod",
            share);
    } else if (!first.empty()) {
        add("store", kOk, "the pods share one key store: " + first);
    }

    // During a rollout, the pods may have different sets of key namespaces, because a new route may add a
    // namespace. But it is always a finding if the same route uses different namespaces on different pods.
    const bool moves_keys =
        std::ranges::any_of(namespaces_by_route, [](const auto& route) { return route.second.size() > 1; });
    if (by_namespaces.size() > 1 || moves_keys) {
        add("namespace", moves_keys ? kFinding : difference_,
            "the pods use different key namespaces, so a retry may be executed twice: " +
                listed(by_namespaces),
            "Give all pods the same node.service, and the same `namespace` in their routes.");
    } else if (!by_namespaces.empty()) {
        add("namespace", kOk, "the pods share one key namespace: " + by_namespaces.begin()->first);
    }
}

void Checks::check_files() {
    PodsByValue by_file;
    PodsByValue by_version;
    bool in_canary_phase = false;
    for (const AskedPod* pod : asked_) {
        const Json& rollout = at(pod->overview, "rollout");
        by_file[text_of(at(pod->overview, "server", "config", "checksum"))].insert(name_of(pod->object));
        by_version[fmt::format("version {}", number_of(at(rollout, "serves")))].insert(name_of(pod->object));
        in_canary_phase |= rollout.contains("next");
    }
    if (by_file.size() > 1) {
        add("file", difference_, "the pods use different config files: " + listed(by_file),
            "Wait for the rollout to finish. After changing a ConfigMap, run `kubectl rollout restart`.");
    } else if (by_version.size() > 1) {
        add("file", in_canary_phase ? kNote : difference_,
            "the pods serve different config versions: " + listed(by_version),
            "Run `outrider ctl rollout status`.");
    } else {
        add("file", kOk, "the pods use the same config file");
    }
}

void Checks::check_leaders() {
    std::map<std::string, PodsByValue> groups;
    for (const AskedPod* pod : asked_) {
        if (is_starting(survey_, *pod)) continue;
        for (const Json& group : items_of(at(pod->overview, "leaders"))) {
            std::string leader = text_of(at(group, "leader"));
            if (at(group, "leaderless") == 0) leader = "one for each partition";
            groups[text_of(at(group, "group"))][leader.empty() ? "no leader" : leader].insert(
                name_of(pod->object));
        }
    }
    for (const auto& [group, by_leader] : groups) {
        if (by_leader.size() > 1) {
            add_brief_finding(
                "leader", "the pods disagree on the leader of " + group + ": " + listed(by_leader),
                "Give all pods the same [leadership] settings, and check the network between them.");
        } else if (by_leader.contains("no leader")) {
            add_brief_finding(
                "leader", "group " + group + " has no leader",
                "Check the pods' alerts. If the group uses a Lease, check its Role and the API server.");
        } else {
            add("leader", kOk, "group " + group + " has one leader: " + by_leader.begin()->first);
        }
    }
}

// Checks that the Kubernetes Services that select these pods send their traffic to the sidecar. A port that
// leads neither to the sidecar nor to the application behind it, such as a metrics port, is ignored.
void Checks::check_services() {
    Names selecting;
    Names leading;
    Names bypassing;
    for (const Json& service : items_of(survey_.services)) {
        const Json& spec = at(service, "spec");
        // The clients of a headless Service choose the port themselves.
        if (at(spec, "selector").empty() || at(spec, "clusterIP") == "None") continue;
        for (const AskedPod* pod : asked_) {
            const Json& listeners = items_of(at(pod->overview, "server", "ports"));
            if (listeners.empty() || !selects(at(spec, "selector"), at(pod->object, "metadata", "labels")))
                continue;
            selecting.insert(name_of(service));
            for (const Json& port : items_of(at(spec, "ports"))) {
                if (at(port, "protocol") == "UDP") continue;
                const std::int64_t target = target_port(port, pod->object);
                if (std::count(listeners.begin(), listeners.end(), target) != 0)
                    leading.insert(name_of(service));
                if (is_application_port(pod->overview, target)) bypassing.insert(name_of(service));
            }
        }
    }

    const char* const action =
        "Set targetPort to the name of the sidecar's port, or include the Service in the input of `outrider "
        "inject`.";
    if (!bypassing.empty()) {
        add("service", kFinding, "Service " + listed(bypassing) + " bypasses the sidecar", action);
    } else if (!leading.empty()) {
        add("service", kOk, "Service " + listed(leading) + " targets the sidecar");
    } else if (!selecting.empty()) {
        add("service", kFinding, "no port of Service " + listed(selecting) + " targets the sidecar", action);
    } else {
        add("service", kNote, "no Service with a cluster IP selects these pods",
            "Make sure that clients use the sidecar's port.");
    }
}

}  // namespace findings
}  // namespace

bool is_live_pod_of(const Json& workload, const Json& pod) {
    const Json& metadata = at(pod, "metadata");
    const Json& phase = at(pod, "status", "phase");
    if (metadata.contains("deletionTimestamp") || phase == "Succeeded" || phase == "Failed") return false;

    // Check the pod's owner as well as its labels, because the selector may also match the pods of a canary
    // or a Job.
    const std::string hash = text_of(at(metadata, "labels", "pod-template-hash"));
    const std::string owner = name_of(workload) + (hash.empty() ? "" : "-" + hash);
    const Json& owners = at(metadata, "ownerReferences");
    return label_selector_matches(at(workload, "spec", "selector"), at(metadata, "labels")) &&
           (owners.empty() || !named(owners, owner).is_null());
}

bool has_sidecar(const Json& pod) {
    return !named(at(pod, "spec", "initContainers"), "outrider").is_null() ||
           !named(at(pod, "spec", "containers"), "outrider").is_null();
}

std::string pod_state(const WorkloadSurvey& survey, const AskedPod& pod) {
    if (!has_sidecar(pod.object)) return "no sidecar";
    if (findings::is_starting(survey, pod)) return "starting";
    if (pod.overview.is_null()) return "cannot be asked";
    return findings::is_ready(pod) ? "ready" : "not ready";
}

std::vector<CheckResult> check_workload(const WorkloadSurvey& survey) {
    return findings::Checks(survey).run();
}

}  // namespace outrider::cli
