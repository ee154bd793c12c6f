// Keeps a workload's autoscalers working: a HorizontalPodAutoscaler, or KEDA's ScaledObject.
//
// An autoscaler divides the usage of a whole pod by the requests of the whole pod. An idle sidecar lowers
// that ratio, so the autoscaler would remove pods whose application is saturated.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "cli/inject/workload.h"

namespace outrider::cli {

enum class Scale : std::uint8_t {
    // The workload has the replicas of its manifest, or the minimum of its autoscaler if that is more.
    kDeclared,
    // The workload's autoscaler has reached its maximum.
    kMaximum,
};

// Returns the Argo Rollout of the input that borrows the pod template of `object`, or else `object` itself.
const Json& controller_of(const ManifestIndex& all, const Json& object);

// Returns how many pods run from the pod template of `object`. A DaemonSet counts as one pod.
std::int64_t replicas_of(const ManifestIndex& all, const Json& object, Scale scale);

// Returns why the workload has several pods that serve requests, such as "3 replicas", or "".
std::string several_pods(const Workload& workload);

// Lets each autoscaler of the workload measure only the application's container. Warns instead if the pod
// has no single container that stands for it, or if the autoscaler may be outside the input.
void fit_autoscalers(const Workload& workload);

}  // namespace outrider::cli
