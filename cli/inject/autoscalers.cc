#include "cli/inject/autoscalers.h"

#include <algorithm>

#include "cli/inject/resources.h"

namespace outrider::cli {
namespace {

constexpr const char* kAutoscalerKinds[] = {"HorizontalPodAutoscaler", "ScaledObject"};
// These are the defaults of Kubernetes and of KEDA.
constexpr int kDefaultCpuPercent = 80;
constexpr std::int64_t kKedaReplicasMax = 100;

// Returns whether a scaleTargetRef or a workloadRef names `object`. The default kind is Deployment.
bool refers_to(const Json& reference, const Json& object) {
    const std::string kind = text_of(at(reference, "kind"));
    return at(reference, "name") == name_of(object) &&
           at(object, "kind") == (kind.empty() ? "Deployment" : kind);
}

// Returns the name of the original pod's only container. Returns "" if anything else adds to the pod's
// resource usage or requests: a second container, another sidecar, or pod-level `resources`.
std::string sole_container(const Json& pod) {
    const auto is_other_sidecar = [](const Json& container) {
        return at(container, "restartPolicy") == "Always" && at(container, "name") != "outrider";
    };
    if (at(pod, "containers").size() != 1 || !at(pod, "resources").empty() ||
        std::ranges::any_of(items_of(at(pod, "initContainers")), is_other_sidecar))
        return "";
    return text_of(at(at(pod, "containers").front(), "name"));
}

// Returns true if an autoscaling/v1 object stores fields of later API versions in its annotations. Converting
// such an object to autoscaling/v2 would lose those fields.
bool has_fields_in_annotations(const Json& autoscaler) {
    const Json& annotations = at(autoscaler, "metadata", "annotations");
    return annotations.contains("autoscaling.alpha.kubernetes.io/metrics") ||
           annotations.contains("autoscaling.alpha.kubernetes.io/behavior");
}

// An autoscaler without `metrics` implicitly scales on CPU utilization. Makes that metric explicit, and
// converts the object to autoscaling/v2, because autoscaling/v1 has no `metrics` field.
void write_implied_metric(Json& autoscaler) {
    Json percent = at(autoscaler, "spec", "targetCPUUtilizationPercentage");
    if (percent.is_null()) percent = kDefaultCpuPercent;

    const Json target = {{"type", "Utilization"}, {"averageUtilization", percent}};
    const Json metric = {{"type", "Resource"}, {"resource", {{"name", "cpu"}, {"target", target}}}};
    autoscaler["apiVersion"] = "autoscaling/v2";
    autoscaler["spec"].erase("targetCPUUtilizationPercentage");
    autoscaler["spec"]["metrics"] = Json::array({metric});
    autoscaler.erase("status");
}

// Returns a copy of the autoscaler in which each pod-wide CPU or memory metric measures only `container`.
Json narrowed_autoscaler(Json autoscaler, const std::string& container) {
    if (at(autoscaler, "kind") == "ScaledObject") {
        if (!at(autoscaler, "spec", "triggers").is_array()) return autoscaler;
        for (Json& trigger : autoscaler["spec"]["triggers"]) {
            if (at(trigger, "type") == "cpu" || at(trigger, "type") == "memory")
                trigger["metadata"].emplace("containerName", container);
        }
        return autoscaler;
    }

    if (at(autoscaler, "spec", "metrics").empty()) write_implied_metric(autoscaler);
    for (Json& metric : autoscaler["spec"]["metrics"]) {
        if (at(metric, "type") != "Resource") continue;
        Json source = at(metric, "resource");
        source["container"] = container;
        metric = {{"type", "ContainerResource"}, {"containerResource", source}};
    }
    return autoscaler;
}

void fit_autoscaler(const Workload& workload, Manifest& autoscaler) {
    const std::string container = sole_container(workload.pod());
    Json narrowed = narrowed_autoscaler(autoscaler.wanted, container);
    if (narrowed == autoscaler.wanted) return;

    const std::string title = title_of(narrowed);
    if (container.empty() || has_fields_in_annotations(narrowed)) {
        workload.warn("the autoscaler " + title +
                      " now includes the sidecar in its metrics, and may remove busy pods; give it metrics "
                      "of type ContainerResource (in KEDA: containerName) for the application container");
        return;
    }
    autoscaler.wanted = std::move(narrowed);
    workload.note(title + " now measures container " + container + " only");
}

// Tells the user that the workload may have an autoscaler that is not in the input. A pod without resource
// requests is skipped, because an autoscaler cannot compute its utilization.
void mention_unseen_autoscaler(const Workload& workload) {
    if (workload.is_job() || workload.kind() == "DaemonSet" || !workload.earlier_sidecar().is_null()) return;
    if (pod_amounts(workload.pod(), limit_ranges_beside(workload.input(), workload.object())).empty()) return;

    const std::string advice =
        "if the workload has an autoscaler, add it to the input; without metrics of type ContainerResource, "
        "it includes the sidecar in its metrics and may remove busy pods";
    // If `replicas` is missing, an autoscaler probably sets it, so use a warning instead of a note.
    if (at(workload.object(), "spec", "replicas").is_null()) {
        workload.warn(advice);
    } else {
        workload.note(advice);
    }
}

// Returns the autoscalers beside `object` whose target has the name of `object` or of its controller.
std::vector<Manifest*> autoscalers_of(const ManifestIndex& all, const Json& object, const char* kind) {
    std::vector<Manifest*> found = all.referring_to(object, kind, name_of(object));
    if (const std::string controller = name_of(controller_of(all, object)); controller != name_of(object)) {
        std::ranges::copy(all.referring_to(object, kind, controller), std::back_inserter(found));
        std::ranges::sort(found);
    }
    return found;
}

}  // namespace

const Json& controller_of(const ManifestIndex& all, const Json& object) {
    for (const Manifest* rollout : all.referring_to(object, "Rollout", name_of(object))) {
        if (refers_to(at(*rollout->given, "spec", "workloadRef"), object)) return *rollout->given;
    }
    return object;
}

std::int64_t replicas_of(const ManifestIndex& all, const Json& object, Scale scale) {
    const Json& controller = controller_of(all, object);
    const Json& job = at(object, "kind") == "CronJob" ? at(object, "spec", "jobTemplate") : object;
    std::int64_t replicas =
        number_of(at(controller, "spec", "replicas"), number_of(at(job, "spec", "parallelism"), 1));

    for (const char* kind : kAutoscalerKinds) {
        for (const Manifest* autoscaler : autoscalers_of(all, object, kind)) {
            const Json& spec = at(*autoscaler->given, "spec");
            if (!refers_to(at(spec, "scaleTargetRef"), controller)) continue;

            const std::int64_t least =
                number_of(at(spec, "minReplicas"), number_of(at(spec, "minReplicaCount")));
            const std::int64_t most =
                number_of(at(spec, "maxReplicas"), number_of(at(spec, "maxReplicaCount"), kKedaReplicasMax));
            replicas = std::max(replicas, scale == Scale::kMaximum ? most : least);
        }
    }
    return replicas;
}

std::string several_pods(const Workload& workload) {
    if (workload.kind() == "DaemonSet") return "a pod on each node";
    if (workload.is_job()) return "";

    const std::int64_t replicas = replicas_of(workload.input(), workload.object(), Scale::kDeclared);
    if (replicas > 1) return std::to_string(replicas) + " replicas";
    return replicas_of(workload.input(), workload.object(), Scale::kMaximum) > 1 ? "an autoscaler" : "";
}

void fit_autoscalers(const Workload& workload) {
    const Json& controller = controller_of(workload.input(), workload.object());
    bool found = false;
    for (const char* kind : kAutoscalerKinds) {
        for (Manifest* autoscaler : autoscalers_of(workload.input(), workload.object(), kind)) {
            const Json& target = at(*autoscaler->given, "spec", "scaleTargetRef");
            if (!refers_to(target, controller) && !refers_to(target, workload.object())) continue;
            fit_autoscaler(workload, *autoscaler);
            found = true;
        }
    }
    if (!found) mention_unseen_autoscaler(workload);
}

}  // namespace outrider::cli
