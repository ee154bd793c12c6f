#include "cli/inject/services.h"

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

void warn_of_network_policies(const Workload& workload, const InjectPlan& plan) {
    for (const Manifest* policy : workload.beside("NetworkPolicy")) {
        const Json& spec = at(*policy->given, "spec");
        if (!selects(at(spec, "podSelector", "matchLabels"), workload.labels())) continue;
        bool admits_sidecar = false;
        for (const Json& rule : items_of(at(spec, "ingress"))) {
            admits_sidecar |= at(rule, "ports").empty();
            for (const Json& port : items_of(at(rule, "ports")))
                admits_sidecar |= at(port, "port") == plan.port || at(port, "port") == plan.port_name;
        }
        const std::string title = title_of(*policy->given);
        if (!admits_sidecar && !at(spec, "ingress").empty())
            workload.warn(
                fmt::format("{} does not admit requests to the sidecar; add port {}", title, plan.port));
        if (plan.standby) {
            workload.warn(
                fmt::format("check that {} lets the pods reach each other on port {}, and the API server",
                            title, plan.port));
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
                        "past the sidecar; "
                        "add the Service to the input, or give it `targetPort: {}`",
                        plan.port_name));
    }
    for (const Json& port : items_of(at(plan.container(), "ports"))) {
        if (at(port, "containerPort") == plan.application_port() && port.contains("hostPort"))
            workload.warn("the application's hostPort leads past the sidecar; move it to the sidecar's port");
    }
    warn_of_network_policies(workload, plan);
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
