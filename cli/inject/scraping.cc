#include "cli/inject/scraping.h"

#include <algorithm>
#include <sstream>
#include <vector>

#include "base/bytes.h"
#include "base/contains.h"
#include "cli/inject/ports.h"
#include "cli/inject/yaml_reader.h"

namespace outrider::cli {
namespace {

struct ScrapeTarget {
    // The name or number of a port of the pod. Null stands for every port.
    Json port;
    // An empty path stands for /metrics.
    std::string path;
};

void add_annotated_target(const Json& annotations, std::vector<ScrapeTarget>& targets) {
    const Json& scrape = at(annotations, "prometheus.io/scrape");
    const std::string path = text_of(at(annotations, "prometheus.io/path"));
    if (scrape == "true" || (scrape.is_null() && !path.empty()))
        targets.push_back(
            {.port = plain_scalar(text_of(at(annotations, "prometheus.io/port"))), .path = path});
}

// Returns whether a monitor selects the pod or Service with these labels, in the workload's namespace.
bool monitor_selects(const Workload& workload, const Json& monitor, const Json& labels) {
    if (!label_selector_matches(at(monitor, "spec", "selector"), labels)) return false;

    const Json& namespaces = at(monitor, "spec", "namespaceSelector");
    if (at(namespaces, "any") == true) return true;
    const Json& names = items_of(at(namespaces, "matchNames"));
    if (names.empty()) return workload.is_beside(monitor);
    const std::string own = namespace_of(workload.object());
    return own.empty() || contains(names, Json(own));
}

void add_pod_monitor_targets(const Workload& workload, std::vector<ScrapeTarget>& targets) {
    Json labels = workload.labels();
    labels[kSidecarLabel] = "true";
    for (const Manifest* monitor : workload.input().selecting(workload.object(), "PodMonitor", labels)) {
        if (!monitor_selects(workload, *monitor->given, labels)) continue;
        for (const Json& endpoint : items_of(at(*monitor->given, "spec", "podMetricsEndpoints"))) {
            Json port = at(endpoint, "port");
            if (port.is_null()) port = at(endpoint, "portNumber");
            if (port.is_null()) port = at(endpoint, "targetPort");
            targets.push_back({.port = port, .path = text_of(at(endpoint, "path"))});
        }
    }
}

void add_service_monitor_targets(const Workload& workload, const Json& service,
                                 std::vector<ScrapeTarget>& targets) {
    const Json& labels = at(service, "metadata", "labels");
    for (const Manifest* monitor : workload.input().selecting(workload.object(), "ServiceMonitor", labels)) {
        if (!monitor_selects(workload, *monitor->given, labels)) continue;
        for (const Json& endpoint : items_of(at(*monitor->given, "spec", "endpoints"))) {
            Json port = at(endpoint, "targetPort");
            // Unlike `targetPort`, `port` names a port of the Service.
            if (endpoint.contains("port")) {
                port = target_of(named(at(service, "spec", "ports"), text_of(at(endpoint, "port"))));
                if (port.is_null()) continue;
            }
            targets.push_back({.port = port, .path = text_of(at(endpoint, "path"))});
        }
    }
}

std::vector<ScrapeTarget> scrape_targets(const Workload& workload) {
    std::vector<ScrapeTarget> targets;
    std::istringstream listed(workload.annotation(kScrapePathsAnnotation));
    for (std::string path; listed >> path;)
        targets.push_back({.port = nullptr, .path = path});

    add_annotated_target(workload.annotations(), targets);
    add_pod_monitor_targets(workload, targets);
    for (const Manifest* service : workload.services()) {
        add_annotated_target(at(*service->given, "metadata", "annotations"), targets);
        add_service_monitor_targets(workload, *service->given, targets);
    }
    return targets;
}

// Returns true if `path` is safe to use as the `match.path` of a route for scrapes. Such a route has no
// leader guard, so it must match only the one metrics path. A pattern, or a path that is equivalent to `/`,
// would let a follower serve the service's regular pages.
bool is_exact_path(const std::string& path) {
    const auto is_plain = [](char c) {
        return ascii_letter(c) || ascii_digit(c) || contains(std::string_view("/-_.~"), c);
    };
    return path != "/" && std::ranges::all_of(path, is_plain) && path.find("//") == std::string::npos &&
           (path + "/").find("./") == std::string::npos;
}

}  // namespace

std::set<std::string> find_scrape_paths(const Workload& workload, const InjectPlan& plan) {
    std::set<std::string> paths;
    for (const ScrapeTarget& target : scrape_targets(workload)) {
        if (!target.port.is_null() && !takes_requests(workload, plan, target.port)) continue;

        std::string path = target.path.empty() ? "/metrics" : target.path.substr(0, target.path.find('?'));
        if (!path.starts_with('/')) path.insert(0, "/");
        if (is_exact_path(path)) {
            paths.insert(path);
        } else {
            workload.warn("a scrape of " + path +
                          " through the sidecar returns the leader's metrics; serve the metrics at a plain "
                          "path such as /metrics, or on a separate port");
        }
    }
    return paths;
}

}  // namespace outrider::cli
