#include "cli/inject/services.h"

#include <algorithm>

#include <fmt/format.h>

#include "cli/inject/ports.h"

namespace outrider::cli {
namespace {

void warn_of_gap(const Workload& workload, const InjectPlan& plan, const std::string& service) {
    const std::string given = port_name(plan.application_port(), plan.containers);
    workload.warn(fmt::format(
        "{0} now has targetPort {1}, which pods without the sidecar lack. If such pods run, there is a gap: "
        "requests fail until the first new pod is ready. Two steps avoid the gap:\n"
        "  1. Make sure that containerPort {2} has `name: {3}`. Apply that without inject, and wait for the "
        "rollout.\n"
        "  2. Write `targetPort: {3}` into the Service. Then inject and apply: old and new pods both serve.",
        service, plan.port_name, plan.application_port(), given.empty() ? "http" : given));
}

// Returns whether one of the Service's ports leads to the sidecar afterwards.
bool point_service(const Workload& workload, const InjectPlan& plan, Manifest& service) {
    const Json& earlier = earlier_port(workload);
    const Json& ports = items_of(at(*service.given, "spec", "ports"));
    const std::string title = title_of(*service.given);
    bool leads_to_sidecar = false;
    bool gap = false;
    for (std::size_t i = 0; i < ports.size(); ++i) {
        const Json& target = target_of(ports[i]);
        const std::uint16_t number = port_number(target, plan.containers);
        if (target.is_null() || target == kStatusPortName || (number != 0 && number == plan.status_port))
            continue;
        const bool to_application = number != 0 && number == plan.application_port();
        if (!to_application && target != plan.port_name && target != plan.port && target != "outrider" &&
            target != at(earlier, "name") && target != at(earlier, "containerPort")) {
            workload.warn(
                fmt::format("port {} of {} leads to {}, past the sidecar: its requests get no protection",
                            at(ports[i], "port").dump(), title, target.dump()));
            continue;
        }
        leads_to_sidecar = true;
        if (target == plan.port_name || target == plan.port) continue;
        service.wanted["spec"]["ports"][i]["targetPort"] = plan.port_name;
        gap |= to_application && earlier.is_null() && port_number(plan.port_name, plan.containers) == 0;
    }
    if (gap) warn_of_gap(workload, plan, title);
    if (leads_to_sidecar && at(*service.given, "spec", "clusterIP") == "None") {
        workload.warn(
            fmt::format("{} is headless, so its clients choose the port themselves; they reach the sidecar "
                        "only on port {}",
                        title, plan.port));
    }
    return leads_to_sidecar;
}

// Says whether a NetworkPolicy's rule admits this TCP port. `name` is the port's name, or "".
bool admits_port(const Json& rule, std::uint16_t number, const std::string& name) {
    const Json& ports = items_of(at(rule, "ports"));
    const auto admits = [&](const Json& entry) {
        const Json& port = at(entry, "port");
        if (!at(entry, "protocol").is_null() && at(entry, "protocol") != "TCP") return false;
        if (!port.is_number()) return port.is_null() || port == name;
        return number_of(port) <= number && number <= number_of(at(entry, "endPort"), number_of(port));
    };
    return ports.empty() || std::ranges::any_of(ports, admits);
}

// Probes pass any policy, so a rollout would replace all pods with ones that no request reaches.
void admit_sidecar(const Workload& workload, const InjectPlan& plan, Manifest& policy) {
    const Json& spec = at(*policy.given, "spec");
    const Json& own = at(workload.object(), "spec", "selector", "matchLabels");
    // In a policy that selects other pods too, the number would open their port.
    const bool only_these_pods = !own.empty() && selects(own, at(spec, "podSelector", "matchLabels"));
    const std::string name = port_name(plan.application_port(), plan.containers);
    const Json& rules = items_of(at(spec, "ingress"));
    bool blocks = false;
    for (std::size_t i = 0; i < rules.size(); ++i) {
        if (admits_port(rules[i], plan.port, plan.port_name) ||
            !admits_port(rules[i], plan.application_port(), name))
            continue;
        blocks = true;
        if (!only_these_pods) continue;
        Json& ports = policy.wanted["spec"]["ingress"][i]["ports"];
        const Json added = {{"port", plan.port}};
        if (std::ranges::count(ports, added) == 0) ports.push_back(added);
    }
    const std::string title = title_of(*policy.given);
    const auto admits_sidecar = [&](const Json& rule) {
        return admits_port(rule, plan.port, plan.port_name);
    };
    if (blocks && only_these_pods) {
        workload.note(fmt::format("{} now admits the sidecar's port {} wherever it admits the application's",
                                  title, plan.port));
    } else if (blocks || (!rules.empty() && std::ranges::none_of(rules, admits_sidecar))) {
        workload.warn(
            fmt::format("{} does not admit requests to the sidecar; add port {}", title, plan.port));
    }
}

void fit_network_policies(const Workload& workload, const InjectPlan& plan) {
    for (Manifest* policy : workload.beside("NetworkPolicy")) {
        if (!selects(at(*policy->given, "spec", "podSelector", "matchLabels"), workload.labels())) continue;
        admit_sidecar(workload, plan, *policy);
        if (plan.standby) {
            workload.warn(
                fmt::format("check that {} lets the pods reach each other on port {}, and the API server",
                            title_of(*policy->given), plan.port));
        }
    }
}

}  // namespace

void point_services(const Workload& workload, const InjectPlan& plan) {
    if (!plan.inbound) return;
    bool served = false;
    for (Manifest* service : workload.services())
        served |= point_service(workload, plan, *service);
    if (!served && !workload.is_job()) {
        workload.warn(
            fmt::format("the input has no Service that leads to the application's port, so requests may go "
                        "past the sidecar; add the Service to the input, or give it `targetPort: {}`",
                        plan.port_name));
    }
    for (const Json& port : items_of(at(plan.container(), "ports"))) {
        if (at(port, "containerPort") == plan.application_port() && port.contains("hostPort"))
            workload.warn("the application's hostPort leads past the sidecar; move it to the sidecar's port");
    }
    if (at(workload.pod(), "hostNetwork") == true) {
        workload.warn(
            fmt::format("with hostNetwork the sidecar listens on the node's ports, such as {}; the pod "
                        "cannot start on a node where another program uses them",
                        plan.port));
    }
    fit_network_policies(workload, plan);
}

void check_services(Workload& workload) {
    if (workload.is_job()) return;
    const Json& pod = at(workload.wanted_template(), "spec");
    for (const Manifest* service : workload.services()) {
        const Json& before = items_of(at(*service->given, "spec", "ports"));
        for (std::size_t i = 0; i < before.size(); ++i) {
            const Json& target = target_of(at(service->wanted, "spec", "ports")[i]);
            if (target == target_of(before[i]) || port_number(target, at(pod, "initContainers")) != 0)
                continue;
            throw InjectRefusal{fmt::format(
                "{} also selects another workload, and with targetPort {} it would no longer reach this one; "
                "give the port one name in both workloads, and use that name in the Service",
                title_of(*service->given), target.dump())};
        }
    }
}

}  // namespace outrider::cli
