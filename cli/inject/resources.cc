#include "cli/inject/resources.h"

#include <algorithm>
#include <cmath>
#include <cstdlib>

#include <fmt/format.h>

#include "base/contains.h"

namespace outrider::cli {
namespace {

// The sidecar's CPU in a pod of the Guaranteed QoS class. There the request must equal the limit, and a limit
// as low as the usual request would throttle the sidecar.
constexpr const char* kGuaranteedCpu = "250m";
constexpr std::string_view kQuantityUnits[] = {"", "m", "k", "M", "G", "T", "Ki", "Mi", "Gi", "Ti"};

bool is_quantity(const std::string& text) {
    const std::size_t unit = std::min(text.find_first_not_of("0123456789."), text.size());
    const bool has_two_points = text.find('.') != text.rfind('.');
    return !has_two_points && contains(kQuantityUnits, text.substr(unit));
}

// Adds those entries of `quantities` that `amounts` does not have, each with `prefix` before its name.
void fill_in(ResourceAmounts& amounts, const char* prefix, const Json& quantities) {
    if (!quantities.is_object()) return;
    for (const auto& [resource, quantity] : quantities.items())
        amounts.emplace(prefix + resource, thousandths(quantity));
}

// Returns whether each of the user's containers requests exactly its limits of CPU and memory.
bool is_guaranteed(const Workload& workload) {
    const Json ranges = limit_ranges_beside(workload.input(), workload.object());
    for (const Json* container : all_containers(workload.pod())) {
        if (at(*container, "name") == "outrider" || at(*container, "name") == "outrider-copy") continue;

        const ResourceAmounts amounts = container_amounts(*container, ranges);
        for (const std::string resource : {"cpu", "memory"}) {
            const double limit = amount_of(amounts, "limits." + resource);
            if (limit <= 0 || amount_of(amounts, "requests." + resource) != limit) return false;
        }
    }
    return true;
}

// Returns the value of an annotation such as outrider/cpu-limit, or "" if the pod does not have the
// annotation.
std::string annotated_quantity(const Workload& workload, const char* resource, const char* bound) {
    const std::string key = fmt::format("outrider/{}-{}", resource, bound);
    std::string value = workload.annotation(key.c_str());
    if (value.empty()) return value;

    // The minimum catches a value such as 128m, which means 128 megabytes in Docker but 0.128 bytes in
    // Kubernetes.
    const char* const least = std::string_view(resource) == "memory" ? "16Mi" : "1m";
    if (!is_quantity(value) || thousandths(value) < thousandths(least))
        throw InjectRefusal{"the pod annotation " + key + " must be a quantity of at least " + least};
    return value;
}

// Applies the request and limit annotations for `resource`. If only one of the two is given, the other is set
// to the same value when the request would otherwise exceed the limit, or when the pod is Guaranteed.
void apply_resource_annotations(const Workload& workload, const char* resource, Json& resources) {
    const std::string request = annotated_quantity(workload, resource, "request");
    const std::string limit = annotated_quantity(workload, resource, "limit");
    if (request.empty() && limit.empty()) return;
    if (!request.empty()) resources["requests"][resource] = request;
    if (!limit.empty()) resources["limits"][resource] = limit;

    const double ceiling = thousandths(at(resources, "limits", resource));
    const bool exceeds_limit = ceiling > 0 && thousandths(at(resources, "requests", resource)) > ceiling;
    if (!exceeds_limit && !is_guaranteed(workload)) return;

    if (request.empty()) {
        resources["requests"][resource] = limit;
    } else if (limit.empty()) {
        resources["limits"][resource] = request;
    } else if (exceeds_limit) {
        throw InjectRefusal{fmt::format(
            "the pod annotation outrider/{0}-request must not exceed outrider/{0}-limit", resource)};
    }
}

Json default_resources(const Workload& workload, Json resources) {
    // If the pod has pod-level `resources`, let the sidecar share them. Separate requests for the sidecar
    // might exceed the pod-level amounts.
    if (!at(workload.pod(), "resources").empty()) return Json::object();

    if (is_guaranteed(workload)) {
        resources["limits"]["cpu"] = kGuaranteedCpu;
        resources["requests"] = resources["limits"];
    }
    return resources;
}

}  // namespace

double thousandths(const Json& quantity) {
    if (quantity.is_number()) return std::round(quantity.get<double>() * 1000);

    const std::string text = text_of(quantity);
    char* unit = nullptr;
    const double number = std::strtod(text.c_str(), &unit);
    if (*unit == 'm') return std::round(number);

    const std::size_t prefix = std::string_view("kMGTPE").find(*unit == 'K' ? 'k' : *unit);
    if (prefix == std::string_view::npos) return std::round(number * 1000);

    const double base = unit[1] == 'i' ? 1024 : 1000;
    return std::round(number * 1000 * std::pow(base, static_cast<double>(prefix + 1)));
}

double amount_of(const ResourceAmounts& amounts, const std::string& name) {
    const auto found = amounts.find(name);
    return found == amounts.end() ? 0 : found->second;
}

Json limit_ranges_beside(const ManifestIndex& all, const Json& object) {
    Json ranges = Json::array();
    for (const Manifest* range : all.beside(object, "LimitRange")) {
        const Json& limits = items_of(at(*range->given, "spec", "limits"));
        ranges.insert(ranges.end(), limits.begin(), limits.end());
    }
    return ranges;
}

std::vector<const Json*> all_containers(const Json& pod) {
    std::vector<const Json*> containers;
    for (const char* key : {"initContainers", "containers"}) {
        for (const Json& container : items_of(at(pod, key)))
            containers.push_back(&container);
    }
    return containers;
}

ResourceAmounts container_amounts(const Json& container, const Json& ranges) {
    ResourceAmounts amounts;
    fill_in(amounts, "limits.", at(container, "resources", "limits"));
    for (const char* source : {"requests", "limits"})
        fill_in(amounts, "requests.", at(container, "resources", source));

    for (const Json& range : ranges) {
        if (at(range, "type") != "Container") continue;
        for (const char* source : {"default", "max"})
            fill_in(amounts, "limits.", at(range, source));
        for (const char* source : {"defaultRequest", "default", "max", "min"})
            fill_in(amounts, "requests.", at(range, source));
    }
    return amounts;
}

ResourceAmounts peak_of_containers(const Json& pod, const Json& ranges) {
    ResourceAmounts running;
    ResourceAmounts peak;
    const auto start = [&](const Json& container, bool keeps_running) {
        for (const auto& [name, amount] : container_amounts(container, ranges)) {
            peak[name] = std::max(peak[name], running[name] + amount);
            if (keeps_running) running[name] += amount;
        }
    };
    for (const Json& container : items_of(at(pod, "initContainers")))
        start(container, at(container, "restartPolicy") == "Always");
    for (const Json& container : items_of(at(pod, "containers")))
        start(container, /*keeps_running=*/true);
    return peak;
}

ResourceAmounts pod_amounts(const Json& pod, const Json& ranges) {
    ResourceAmounts amounts;
    fill_in(amounts, "requests.", at(pod, "resources", "requests"));
    fill_in(amounts, "limits.", at(pod, "resources", "limits"));
    amounts.merge(peak_of_containers(pod, ranges));
    fill_in(amounts, "requests.", at(pod, "resources", "limits"));
    return amounts;
}

Json sidecar_resources(const Workload& workload, const Json& defaults) {
    Json resources = at(workload.earlier_sidecar(), "resources");
    if (resources.is_null() || same_value(resources, defaults))
        resources = default_resources(workload, defaults);

    for (const char* resource : {"cpu", "memory"})
        apply_resource_annotations(workload, resource, resources);
    return resources;
}

}  // namespace outrider::cli
