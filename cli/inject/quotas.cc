#include "cli/inject/quotas.h"

#include <algorithm>
#include <cctype>
#include <cmath>
#include <set>

#include <fmt/format.h>

#include "cli/inject/autoscalers.h"
#include "cli/inject/resources.h"

namespace outrider::cli {
namespace {

constexpr const char* kResourcesAdvice =
    "set the sidecar's resources with the pod annotations outrider/cpu-request, outrider/cpu-limit, "
    "outrider/memory-request and outrider/memory-limit";
// Amounts are stored in thousandths, so this value stands for one CPU, one byte or one object.
constexpr double kOneUnit = 1000;

std::string quantity_text(const Json& quantity) {
    return quantity.is_string() ? text_of(quantity) : quantity.dump();
}

// Returns whether `amounts` satisfies one bound of a LimitRange. `bound` is "min", "max" or
// "maxLimitRequestRatio", and `value` is that bound's value for `resource`.
bool meets_bound(const ResourceAmounts& amounts, const std::string& resource, std::string_view bound,
                 double value) {
    const double request = amount_of(amounts, "requests." + resource);
    const double limit = amount_of(amounts, "limits." + resource);
    if (bound == "min") return request >= value && (limit == 0 || limit >= value);
    if (bound == "max") return limit > 0 && std::max(request, limit) <= value;
    return limit > 0 && limit * kOneUnit <= request * value;
}

// Returns a sentence for each reason why the API server would refuse a pod with this spec.
std::set<std::string> broken_limits(const Json& pod, const Json& ranges) {
    std::set<std::string> broken;
    const auto check = [&](const char* type, const std::string& subject, const ResourceAmounts& amounts) {
        for (const Json& range : ranges) {
            for (const char* bound : {"min", "max", "maxLimitRequestRatio"}) {
                if (at(range, "type") != type || !at(range, bound).is_object()) continue;
                for (const auto& [resource, value] : at(range, bound).items()) {
                    if (meets_bound(amounts, resource, bound, thousandths(value))) continue;
                    broken.insert(fmt::format("{} would violate a LimitRange, whose {} for {} is {}", subject,
                                              bound, resource, quantity_text(value)));
                }
            }
        }
    };
    check("Pod", "the pod", pod_amounts(pod, ranges));
    for (const Json* container : all_containers(pod))
        check("Container", "container " + text_of(at(*container, "name")),
              container_amounts(*container, ranges));

    // Check the pod-level `resources`. A pod-level request must cover the sum of the containers' requests,
    // and a pod-level limit must cover each container's limit.
    const ResourceAmounts shared = container_amounts(pod, Json::array());
    for (const auto& [name, bound] : shared) {
        double needed = name.starts_with("requests.") ? amount_of(peak_of_containers(pod, ranges), name) : 0;
        for (const Json* container : all_containers(pod))
            needed = std::max(needed, amount_of(container_amounts(*container, ranges), name));
        if (needed > bound) broken.insert("the containers would exceed the pod's own " + name);
    }
    return broken;
}

// `scope` is an expression of a quota's scopeSelector. A scope that inject does not know matches every pod.
bool is_in_scope(const Json& scope, const Json& pod, const ResourceAmounts& amounts) {
    const Json& name = at(scope, "scopeName");
    const bool best_effort = !amounts.contains("requests.cpu") && !amounts.contains("requests.memory");
    if (name == "BestEffort") return best_effort;
    if (name == "NotBestEffort") return !best_effort;
    if (name == "Terminating") return pod.contains("activeDeadlineSeconds");
    if (name == "NotTerminating") return !pod.contains("activeDeadlineSeconds");
    return name != "PriorityClass" || expression_matches(scope, at(pod, "priorityClassName"));
}

bool quota_covers(const Json& quota, const Json& pod, const ResourceAmounts& amounts) {
    Json scopes = items_of(at(quota, "spec", "scopeSelector", "matchExpressions"));
    for (const Json& name : items_of(at(quota, "spec", "scopes")))
        scopes.push_back({{"scopeName", name}, {"operator", "Exists"}});
    return std::ranges::all_of(scopes, [&](const Json& scope) { return is_in_scope(scope, pod, amounts); });
}

// Translates a key in a quota's `spec.hard` to a name in ResourceAmounts. For example, "cpu" becomes
// "requests.cpu", and "count/deployments.apps" becomes "deployments".
std::string amount_name(const std::string& key) {
    constexpr std::string_view kCount = "count/";
    if (key.starts_with(kCount)) return key.substr(0, key.find('.')).substr(kCount.size());
    if (key == "cpu" || key == "memory" || key == "ephemeral-storage") return "requests." + key;
    return key;
}

// Returns "networkpolicies" for a NetworkPolicy. The rule is right for each kind that inject adds.
std::string plural_of(const Json& object) {
    std::string kind = text_of(at(object, "kind"));
    std::ranges::transform(kind, kind.begin(), [](unsigned char c) { return std::tolower(c); });
    return kind.ends_with('y') ? kind.substr(0, kind.size() - 1) + "ies" : kind + "s";
}

// Returns how many pods a rolling update may add to `replicas`.
double surge_of(const Json& controller, double replicas) {
    const Json& kind = at(controller, "kind");
    const Json& strategy = at(controller, "spec", "strategy");
    if ((kind != "Deployment" && kind != "Rollout") || at(strategy, "type") == "Recreate") return 0;
    if (strategy.contains("blueGreen")) return replicas;

    constexpr double kDefaultPercent = 25;
    const Json& surge = at(strategy, kind == "Rollout" ? "canary" : "rollingUpdate", "maxSurge");
    if (surge.is_number()) return std::min(surge.get<double>(), replicas);
    const double percent = surge.is_null() ? kDefaultPercent : thousandths(surge) / kOneUnit;
    return std::ceil(replicas * percent / 100);
}

// Describes how much of one quota the objects in the input use, both at rest and during a rolling update.
struct QuotaUsage {
    ResourceAmounts at_rest;
    // The largest pod that a rolling update adds. Without enough quota for that pod, the update may never
    // begin.
    ResourceAmounts first_surge_pod;
    // All pods that the workloads add if they are updated together.
    ResourceAmounts whole_surge;
    // The names, such as limits.cpu, that at least one container does not set. If a quota limits one of these
    // names, the API server rejects that container's pod.
    std::set<std::string> unset;
};

void add_pods(QuotaUsage& usage, ResourceAmounts pod, double replicas, double surge) {
    pod["pods"] = kOneUnit;
    for (const auto& [name, amount] : pod) {
        usage.at_rest[name] += amount * replicas;
        usage.whole_surge[name] += amount * surge;
        if (surge > 0) usage.first_surge_pod[name] = std::max(usage.first_surge_pod[name], amount);
    }
}

void add_unset_names(QuotaUsage& usage, const Json& pod, const Json& ranges) {
    if (!at(pod, "resources").empty()) return;
    for (const Json* container : all_containers(pod)) {
        const ResourceAmounts amounts = container_amounts(*container, ranges);
        for (const char* name : {"requests.cpu", "requests.memory", "limits.cpu", "limits.memory"}) {
            if (!amounts.contains(name)) usage.unset.insert(name);
        }
    }
}

QuotaUsage quota_usage(const ManifestIndex& all, const Json& quota, Scale scale, bool injected) {
    QuotaUsage usage;
    // Each namespace has the account `default`.
    usage.at_rest["serviceaccounts"] = kOneUnit;
    for (const Manifest* manifest : all.all_beside(quota)) {
        const Json* const object = injected ? &manifest->wanted : manifest->given;
        if (object == nullptr) continue;

        const Json& kind = at(*object, "kind");
        const bool is_default_account = kind == "ServiceAccount" && name_of(*object) == "default";
        if (kind != "Pod" && !is_default_account) usage.at_rest[plural_of(*object)] += kOneUnit;

        const Json& pod = pod_spec_of(*object);
        if (pod.is_null()) continue;
        const Json ranges = limit_ranges_beside(all, *object);
        const ResourceAmounts amounts = pod_amounts(pod, ranges);
        if (!quota_covers(quota, pod, amounts)) continue;

        const auto replicas = static_cast<double>(replicas_of(all, *object, scale));
        add_pods(usage, amounts, replicas, surge_of(controller_of(all, *object), replicas));
        add_unset_names(usage, pod, ranges);
    }
    return usage;
}

std::string amount_text(const std::string& name, double amount) {
    if (name.ends_with("cpu")) return fmt::format("{:.0f}m", amount);
    if (name.ends_with("memory")) return fmt::format("{:.0f}Mi", std::ceil(amount / thousandths("1Mi")));
    return fmt::format("{:.0f}", amount / kOneUnit);
}

// `room` is how much of the resource `name` the quota leaves for the input. If the objects fit into that room
// before the injection but not after it, returns a description of what they need. Otherwise returns "".
std::string unmet_need(const QuotaUsage& before, const QuotaUsage& after, const std::string& name,
                       double room) {
    if (before.unset.contains(name)) return "";
    if (after.unset.contains(name)) return "a value in each container";

    const double old_rest = amount_of(before.at_rest, name);
    const double new_rest = amount_of(after.at_rest, name);
    if (old_rest <= room && new_rest > room) return amount_text(name, new_rest);

    for (const auto surge : {&QuotaUsage::whole_surge, &QuotaUsage::first_surge_pod}) {
        const double needed = new_rest + amount_of(after.*surge, name);
        if (old_rest + amount_of(before.*surge, name) <= room && needed > room)
            return amount_text(name, needed) + " during a rolling update";
    }
    return "";
}

}  // namespace

void check_limit_ranges(Workload& workload) {
    const Json ranges = limit_ranges_beside(workload.input(), workload.object());
    const std::set<std::string> already_broken = broken_limits(workload.pod(), ranges);
    for (const std::string& problem : broken_limits(at(workload.wanted_template(), "spec"), ranges)) {
        if (!already_broken.contains(problem)) throw InjectRefusal{problem + "; " + kResourcesAdvice};
    }
}

Result<void> check_quota(const ManifestIndex& all, const Json& quota) {
    const Json& hard = at(quota, "spec", "hard");
    if (!hard.is_object()) return {};

    const ResourceAmounts declared = quota_usage(all, quota, Scale::kDeclared, /*injected=*/false).at_rest;
    for (const Scale scale : {Scale::kDeclared, Scale::kMaximum}) {
        const QuotaUsage before = quota_usage(all, quota, scale, /*injected=*/false);
        const QuotaUsage after = quota_usage(all, quota, scale, /*injected=*/true);
        for (const auto& [key, bound] : hard.items()) {
            // A quota that was read from a cluster reports its usage, which includes objects outside the
            // input. Subtract what those other objects use from the quota's limit. The rest is available to
            // the input.
            const std::string name = amount_name(key);
            const double used = thousandths(at(quota, "status", "used", key.c_str()));
            const double room = thousandths(bound) - std::max(0.0, used - amount_of(declared, name));

            const std::string need = unmet_need(before, after, name, room);
            if (need.empty()) continue;
            const bool is_sidecars_resource = name.ends_with("cpu") || name.ends_with("memory");
            return Error{fmt::format(
                "{} leaves {} for these manifests, but they would need {}{}; change the quota{}", key,
                amount_text(name, room), need, scale == Scale::kMaximum ? " at the autoscalers' maximum" : "",
                is_sidecars_resource ? std::string(", or ") + kResourcesAdvice : "")};
        }
    }
    return {};
}

}  // namespace outrider::cli
