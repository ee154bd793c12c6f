#include "cli/inject/network_policies.h"

#include <algorithm>
#include <set>
#include <span>

#include <fmt/format.h>

#include "base/contains.h"
#include "cli/inject/control.h"
#include "cli/inject/ports.h"

namespace outrider::cli {
namespace {

constexpr const char* kPoliciesAnnotation = "outrider/network-policies";
constexpr std::uint16_t kApiServerPorts[] = {443, 6443};
// The usual ports of Redis, Redis with TLS, PostgreSQL and PgBouncer.
constexpr std::uint16_t kKeyStorePorts[] = {6379, 6380, 5432, 6432};

bool matches_pods(const Json& selector, const Workload& workload) {
    // Ignore a selector that has the sidecar's label, because an earlier injection wrote it.
    return at(selector, "matchLabels", kSidecarLabel).is_null() &&
           label_selector_matches(selector, workload.labels());
}

std::vector<Manifest*> policies_selecting(const Workload& workload) {
    return workload.input().selecting(workload.object(), "NetworkPolicy", workload.labels());
}

// Returns the labels that tell the pods of this workload from other pods.
Json own_labels(const Workload& workload) {
    const Json& selected = at(workload.object(), "spec", "selector", "matchLabels");
    if (!selected.empty()) return selected;

    // Remove the labels that inject adds. Otherwise a second injection would produce different selectors.
    Json labels = workload.labels();
    if (labels.is_object()) {
        labels.erase(kServiceLabel);
        labels.erase(kGossipLabel);
        labels.erase(kControlClientLabel);
    }
    return labels;
}

// Restricts the podSelector of `peer` to this workload's pods that have a sidecar, because other pods may use
// the same port number for something else. `peer` is an entry of a rule's `from` or `to`, or a policy's spec.
Json only_sidecars(const Workload& workload, Json peer = {}) {
    Json& labels = peer["podSelector"]["matchLabels"];
    if (own_labels(workload).is_object()) labels.update(own_labels(workload));
    labels[kSidecarLabel] = "true";
    return peer;
}

bool has_type(const Json& spec, const std::string& type) {
    const Json& types = items_of(at(spec, "policyTypes"));
    return types.empty() ? type == "Ingress" || !at(spec, "egress").empty() : contains(types, Json(type));
}

// Returns whether the policy restricts the workload's pods in the direction `type`: "Ingress" or "Egress".
bool isolates(const Workload& workload, const Json& policy, const std::string& type) {
    return workload.is_beside(policy) && has_type(at(policy, "spec"), type) &&
           matches_pods(at(policy, "spec", "podSelector"), workload);
}

// Returns 0 if the rule does not admit this TCP port. Otherwise returns the last port of the range that
// admits it. For example, a rule for ports 8000 to 8100 gives 8100 for port 8080.
std::uint16_t admitted_up_to(const Json& rule, std::uint16_t number, const std::string& name = "") {
    for (const Json& entry : items_of(at(rule, "ports"))) {
        const Json& port = at(entry, "port");
        if (!at(entry, "protocol").is_null() && at(entry, "protocol") != "TCP") continue;
        const std::int64_t last = number_of(at(entry, "endPort"), number_of(port, UINT16_MAX));
        if (port.is_string() ? port == name : number_of(port) <= number && number <= last)
            return static_cast<std::uint16_t>(std::min<std::int64_t>(last, UINT16_MAX));
    }
    return at(rule, "ports").empty() ? UINT16_MAX : 0;
}

bool admits_application(const Json& rule, const InjectPlan& plan) {
    return admitted_up_to(rule, plan.application_port(),
                          port_name(plan.application_port(), plan.containers)) != 0;
}

// Returns the ports that must be added to a rule so that it admits the same clients as before.
Json missing_ports(const Workload& workload, const InjectPlan& plan, const Json& rule) {
    Json ports = Json::array();
    // After an earlier injection, the name of the service's port has moved to the sidecar.
    const bool by_moved_name = admitted_up_to(rule, plan.application_port(), plan.port_name) != 0;
    if (!plan.inbound || plan.application_port() == 0 || (!admits_application(rule, plan) && !by_moved_name))
        return ports;
    // Add the sidecar's port by number even if the rule admits it by name. The sidecar is an init container,
    // and some network plugins ignore the port names of init containers.
    if (admitted_up_to(rule, plan.port) == 0) ports.push_back({{"port", plan.port}});
    // Clients of a headless Service still connect to the original port. If the rule admits that port only by
    // name, add the port's number, because the name moves to the sidecar's port.
    const auto is_headless = [](const Manifest* one) {
        return at(*one->given, "spec", "clusterIP") == "None";
    };
    if (admitted_up_to(rule, plan.application_port()) == 0 &&
        std::ranges::any_of(workload.services(), is_headless))
        ports.push_back({{"port", plan.application_port()}});
    return ports;
}

// Returns whether a rule admits the sidecar's port, although it does not admit the service's.
bool opens_sidecar(const Json& rule, const InjectPlan& plan) {
    return admitted_up_to(rule, plan.port) != 0 && !admits_application(rule, plan);
}

std::vector<EgressPeer> egress_to(const Workload& workload, const InjectPlan& plan) {
    // admitted_up_to() compares a port's name with "" if it is given no name.
    const Json ports = Json::array({plan.port, plan.application_port(), plan.port_name,
                                    port_name(plan.application_port(), plan.containers), ""});
    return workload.input().egress_to(workload.object(), workload.labels(), ports, [&](const Json& rule) {
        // A rule that admits both ports by their numbers, or neither at all, needs no change.
        const bool admits_sidecar = admitted_up_to(rule, plan.port) != 0;
        if (admitted_up_to(rule, plan.application_port()) != 0) return !admits_sidecar;
        return admits_sidecar || admits_application(rule, plan) ||
               admitted_up_to(rule, plan.application_port(), plan.port_name) != 0;
    });
}

bool may_select(const EgressPeer& to, const Workload& workload) {
    return at(*to.peer, "ipBlock").is_null() && matches_pods(at(*to.peer, "podSelector"), workload) &&
           (workload.is_beside(*to.policy->given) || !at(*to.peer, "namespaceSelector").is_null());
}

void refuse_unless_checked(const Workload& workload, const std::string& problem) {
    if (workload.annotation(kPoliciesAnnotation) == "checked") return;
    throw InjectRefusal{
        fmt::format("{}. If the policies are already correct, set the pod annotation `{}: checked`", problem,
                    kPoliciesAnnotation)};
}

// These two return whether the item was new.
bool append_once(Json& list, const Json& item) {
    if (std::ranges::any_of(items_of(list), [&](const Json& one) { return same_value(one, item); }))
        return false;
    list.push_back(item);
    return true;
}

// A policy may get a rule for each workload, so its rules are not searched one by one.
bool append_egress_once(Manifest& policy, const Json& rule) {
    const auto record = [&](const Json& one) {
        const nlohmann::json sorted(one);
        return policy.egress_texts
            .insert(sorted.dump(-1, ' ', /*ensure_ascii=*/false, Json::error_handler_t::replace))
            .second;
    };
    Json& rules = policy.wanted["spec"]["egress"];
    if (policy.egress_texts.empty()) std::ranges::for_each(items_of(rules), record);
    if (!record(rule)) return false;
    rules.push_back(rule);
    return true;
}

// If an egress rule lets pods connect to the service's port, lets them connect to the sidecar's port too.
// `peers` are some peers of that one rule. Returns whether its policy has changed.
bool fit_callers(const Workload& workload, const InjectPlan& plan, std::span<const EgressPeer> peers) {
    Manifest& policy = *peers.front().policy;
    const Json ports = missing_ports(workload, plan, *peers.front().rule);
    if (ports.empty()) return false;
    Json sidecars = Json::array();
    for (const EgressPeer& to : peers) {
        if (may_contain_pods(*to.peer)) {
            refuse_unless_checked(workload,
                                  fmt::format("{} allows egress to port {} in an ipBlock that may contain "
                                              "this workload; select the workload by labels",
                                              title_of(*policy.given), plan.application_port()));
        }
        if (may_select(to, workload)) sidecars.push_back(only_sidecars(workload, *to.peer));
    }
    return !sidecars.empty() && append_egress_once(policy, {{"to", sidecars}, {"ports", ports}});
}

// If the policy selects only this workload, adds the sidecar's port to its ingress rules. If the policy also
// selects other pods, leaves it unchanged and adds the new rules to `own` instead. `own` is the spec of
// NAME-outrider, a separate policy that inject creates for this workload. Returns whether `policy` has
// changed.
bool fit_ingress(const Workload& workload, const InjectPlan& plan, Manifest& policy, Json& own) {
    const Json& spec = at(*policy.given, "spec");
    const bool alone = !own_labels(workload).empty() &&
                       selects(own_labels(workload), at(spec, "podSelector", "matchLabels"));
    bool changed = false;
    for (std::size_t i = 0; i < items_of(at(spec, "ingress")).size(); ++i) {
        Json rule = spec["ingress"][i];
        rule["ports"] = missing_ports(workload, plan, spec["ingress"][i]);
        if (alone) {
            for (const Json& port : rule["ports"])
                changed |= append_once(policy.wanted["spec"]["ingress"][i]["ports"], port);
        } else if (!rule["ports"].empty()) {
            append_once(own["ingress"], rule);
        }
    }
    return changed;
}

// The input contains neither the API server's address nor the key store's, so any plausible rule for one of
// their usual ports is accepted.
bool admits_calls(const Manifest& policy, std::span<const std::uint16_t> ports, bool may_be_pod) {
    return std::ranges::any_of(items_of(at(*policy.given, "spec", "egress")), [&](const Json& rule) {
        const Json& peers = items_of(at(rule, "to"));
        const auto fits = [&](const Json& peer) {
            return peer.contains("ipBlock") || (may_be_pod && !at(rule, "ports").empty());
        };
        return (peers.empty() || std::ranges::any_of(peers, fits)) &&
               std::ranges::any_of(ports,
                                   [&](std::uint16_t port) { return admitted_up_to(rule, port) != 0; });
    });
}

// Refuses the injection if the `policies` that restrict the pods' egress would keep the sidecars from
// reaching the API server or the key store.
void check_own_calls(const Workload& workload, const InjectPlan& plan,
                     const std::vector<Manifest*>& policies) {
    bool reaches_api_server = false;
    bool reaches_key_store = false;
    for (Manifest* const policy : policies) {
        if (!policy->admits_api_server) {
            policy->admits_api_server = admits_calls(*policy, kApiServerPorts, /*may_be_pod=*/false);
            policy->admits_key_store = admits_calls(*policy, kKeyStorePorts, /*may_be_pod=*/true);
        }
        reaches_api_server |= *policy->admits_api_server;
        reaches_key_store |= *policy->admits_key_store;
    }
    if (plan.standby && !reaches_api_server)
        refuse_unless_checked(
            workload,
            "no NetworkPolicy lets the sidecars reach the API server; add an egress rule with the ipBlock "
            "and port shown by `kubectl get endpointslice kubernetes -n default`");
    if (!plan.keys_secret.empty() && !reaches_key_store)
        refuse_unless_checked(workload,
                              "no NetworkPolicy lets the sidecars reach the key store; add egress rules for "
                              "the store's port and for DNS");
}

// Adds the policy NAME-outrider. Deployment tools must delete this policy when it is removed from the
// manifests, so this function does not use add_lasting(). A leftover policy would keep the pods isolated
// after the user has deleted the other policies.
void add_own_policy(Workload& workload, const Json& spec) {
    Json& policy =
        workload.add("networking.k8s.io/v1", "NetworkPolicy", name_of(workload.object()) + "-outrider");
    policy["metadata"]["annotations"].emplace("argocd.argoproj.io/sync-options", "PruneLast=true");
    policy["spec"] = spec;
    workload.warn("the sidecars need " + title_of(policy) +
                  ". To undo the injection with Helm or Flux, roll the workload back before that policy");
}

}  // namespace

std::uint16_t opened_up_to(const Workload& workload, const InjectPlan& plan) {
    if (!workload.earlier_sidecar().is_null() || !plan.inbound || plan.application_port() == 0) return 0;
    for (const Manifest* policy : policies_selecting(workload)) {
        if (!isolates(workload, *policy->given, "Ingress")) continue;
        for (const Json& rule : items_of(at(*policy->given, "spec", "ingress"))) {
            if (opens_sidecar(rule, plan)) return admitted_up_to(rule, plan.port);
        }
    }
    for (const EgressPeer& to : egress_to(workload, plan)) {
        if (opens_sidecar(*to.rule, plan) && may_select(to, workload))
            return admitted_up_to(*to.rule, plan.port);
    }
    return 0;
}

void fit_network_policies(Workload& workload, const InjectPlan& plan) {
    if (opened_up_to(workload, plan) != 0)
        refuse_unless_checked(workload,
                              fmt::format("a NetworkPolicy would let clients that may not reach your service "
                                          "connect to the sidecar's port {}; remove that port from the rule",
                                          plan.port));

    // Followers forward requests to the leader's sidecar.
    const bool forwards = plan.standby && plan.inbound;
    const Json members = Json::array({only_sidecars(workload)});
    const Json port = Json::array({{{"port", plan.port}}});
    Json own = only_sidecars(workload);
    std::set<const Manifest*> changed;
    const std::vector<EgressPeer> peers = egress_to(workload, plan);
    for (auto first = peers.begin(); first != peers.end();) {
        const auto end =
            std::find_if(first, peers.end(), [&](const EgressPeer& to) { return to.rule != first->rule; });
        if (fit_callers(workload, plan, {first, end})) changed.insert(first->policy);
        first = end;
    }

    std::vector<Manifest*> restricting_egress;
    for (Manifest* policy : policies_selecting(workload)) {
        if (isolates(workload, *policy->given, "Ingress")) {
            if (fit_ingress(workload, plan, *policy, own)) changed.insert(policy);
            if (forwards) append_once(own["ingress"], {{"from", members}, {"ports", port}});
            for (const Json& rule : control_ingress_rules(workload, plan))
                append_once(own["ingress"], rule);
        }
        if (isolates(workload, *policy->given, "Egress")) {
            restricting_egress.push_back(policy);
            if (forwards) append_once(own["egress"], {{"to", members}, {"ports", port}});
            for (const Json& rule : control_egress_rules(workload, plan))
                append_once(own["egress"], rule);
        }
    }
    for (const Manifest* policy : changed)
        workload.warn(title_of(*policy->given) +
                      " now also allows the sidecar's traffic. To undo the injection, roll the workload "
                      "back before that policy");

    if (!restricting_egress.empty()) check_own_calls(workload, plan, restricting_egress);
    if (own.contains("ingress")) own["policyTypes"].push_back("Ingress");
    if (own.contains("egress")) own["policyTypes"].push_back("Egress");
    if (own.contains("policyTypes")) add_own_policy(workload, own);
}

}  // namespace outrider::cli
