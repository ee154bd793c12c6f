// Computes what containers and pods request, as the API server does, and chooses the sidecar's resources.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "cli/inject/workload.h"

namespace outrider::cli {

// Maps the names that a ResourceQuota uses, such as "requests.cpu" and "limits.memory", to thousandths of a
// processor, a byte or an object. A request or limit that nobody has set has no entry.
using ResourceAmounts = std::map<std::string, double>;

// Returns a quantity such as 0.5, "500m" or "1Gi" in thousandths. Any other value gives 0.
double thousandths(const Json& quantity);

// Returns the amount with this name, or 0.
double amount_of(const ResourceAmounts& amounts, const std::string& name);

// Returns one array with the `spec.limits` of all LimitRanges in the namespace of `object`.
// The functions below take that array as `ranges`.
Json limit_ranges_beside(const ManifestIndex& all, const Json& object);

// Returns the init containers and then the other containers of a pod's spec. They point into `pod`.
std::vector<const Json*> all_containers(const Json& pod);

// Returns the requests and limits of a container, after the API server has filled in the defaults.
ResourceAmounts container_amounts(const Json& container, const Json& ranges);

// Returns the most that the containers of a pod's spec hold at one time.
ResourceAmounts peak_of_containers(const Json& pod, const Json& ranges);

// Returns what a quota charges for a pod: its own `resources` where it has any, and otherwise the peak.
ResourceAmounts pod_amounts(const Json& pod, const Json& ranges);

// Returns the `resources` of the workload's sidecar. The pod's annotations come first, then the values of an
// earlier sidecar, and then `defaults`, which are adapted so that a Guaranteed pod keeps its QoS class.
// Throws InjectRefusal if an annotation is not a quantity, or if two annotations contradict each other.
Json sidecar_resources(const Workload& workload, const Json& defaults);

}  // namespace outrider::cli
