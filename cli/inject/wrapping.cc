#include "cli/inject/wrapping.h"

#include <algorithm>

#include <fmt/format.h>

#include "base/terminal.h"
#include "base/units.h"
#include "cli/inject/ports.h"
#include "cli/inject/probes.h"
#include "cli/inject/yaml_reader.h"

namespace outrider::cli {
namespace {

using std::chrono::seconds;

constexpr const char* kWrapperVolume = "outrider-bin";
constexpr const char* kWrapperDirectory = "/outrider-bin";
constexpr const char* kWrapperPath = "/outrider-bin/outrider";
// A timeout is at least the wrapper's default, and at most what the wrapper accepts.
constexpr std::int64_t kStartSecondsMin = 60;
constexpr std::int64_t kStopSecondsMin = 10;
constexpr std::int64_t kWrapperSecondsMax = 3600;

// Returns the `--` that stands between the wrapper's options and the program, or the command's end.
Json::const_iterator end_of_wrapper(const Json& command) {
    return std::find(command.begin(), command.end(), "--");
}

// Returns the value of an option of the earlier wrapper, or "".
std::string wrapper_option(const Json& container, const char* name) {
    if (!is_wrapped(container)) return "";
    const Json& command = at(container, "command");
    const auto option = std::find(command.begin(), end_of_wrapper(command), name);
    return option == end_of_wrapper(command) ? "" : text_of(*std::next(option));
}

// Returns the value of `option` in the wrapper command of an earlier injection. If there is no such value,
// returns `wanted` seconds, but at least `least` seconds. Either result is capped at kWrapperSecondsMax.
Duration wrapper_timeout(const Json& container, const char* option, std::int64_t wanted, std::int64_t least) {
    const Result<Duration> earlier = parse_duration(wrapper_option(container, option));
    if (earlier) return std::min<Duration>(*earlier, seconds(kWrapperSecondsMax));
    return seconds(std::clamp(wanted, least, kWrapperSecondsMax));
}

// Returns how many seconds a program may take to start before the probe counts as failed.
std::int64_t seconds_allowed_by(const Json& probe) {
    if (!probe.is_object()) return 0;
    return number_of(at(probe, "initialDelaySeconds")) +
           number_of(at(probe, "periodSeconds"), /*otherwise=*/10) *
               number_of(at(probe, "failureThreshold"), /*otherwise=*/3);
}

Json wrapped_command(const InjectPlan& plan, const std::string& socket, Json probes) {
    Json wrapped = Json::array({kWrapperPath, "exec", "--group", plan.lease, "--admin", "unix:" + socket,
                                "--start-timeout", to_string(plan.start_timeout), "--stop-timeout",
                                to_string(plan.stop_timeout)});
    std::string signal = text_of(at(plan.container(), "lifecycle", "stopSignal"));
    if (signal.empty()) signal = wrapper_option(plan.container(), "--stop-signal");
    if (!signal.empty()) wrapped.insert(wrapped.end(), {"--stop-signal", signal});
    if (const auto runs = parse_probes(probes.dump()); !runs)
        throw InjectRefusal{"--exec " + runs.error().message};
    if (!probes.empty()) {
        if (!wrapper_checks_readiness(plan)) probes.erase("readinessProbe");
        wrapped.insert(wrapped.end(), {"--probes", probes.dump()});
    }

    wrapped.push_back("--");
    const Json& command = at(plan.container(), "command");
    wrapped.insert(wrapped.end(),
                   is_wrapped(plan.container()) ? std::next(end_of_wrapper(command)) : command.begin(),
                   command.end());
    return wrapped;
}

void mount_once(Json& container, const Json& mount) {
    Json& mounts = container["volumeMounts"];
    const auto is_there = [&](const Json& one) { return at(one, "mountPath") == mount["mountPath"]; };
    if (std::none_of(mounts.begin(), mounts.end(), is_there)) mounts.push_back(mount);
}

// Removes a field. In an object that was read from a cluster, sets the field to null instead. Another tool
// may have written that field, in which case `kubectl apply` removes it only for an explicit null.
void remove_field(const Workload& workload, Json& map, const char* key) {
    if (at(workload.object(), "metadata", "resourceVersion").is_null()) {
        map.erase(key);
    } else if (map.contains(key)) {
        map[key] = nullptr;
    }
}

// Returns the container's probes with each port name replaced by the port's number, because a port's name may
// move to the sidecar.
Json probes_with_numbers(const InjectPlan& plan) {
    Json probes = Json::object();
    for (const char* key : kProbeKeys) {
        Json probe = at(plan.container(), key);
        if (!probe.is_object()) continue;
        for (const char* action : {"httpGet", "tcpSocket"}) {
            if (const std::uint16_t port = port_number(at(probe, action, "port"), plan.containers))
                probe[action]["port"] = port;
        }
        probes[key] = std::move(probe);
    }
    return probes;
}

}  // namespace

bool is_wrapped(const Json& container) {
    const Json& command = items_of(at(container, "command"));
    return command.size() > 2 && text_of(command[0]).find("outrider") != std::string::npos &&
           command[1] == "exec" && end_of_wrapper(command) != command.end();
}

std::int64_t pause_of(const Json& container) {
    return number_of(at(container, "lifecycle", "preStop", "sleep", "seconds"));
}

std::int64_t grace_seconds_of(const Json& pod) {
    constexpr std::int64_t kDefaultSeconds = 30;
    return number_of(at(pod, "terminationGracePeriodSeconds"), kDefaultSeconds);
}

Json containers_with_probes(const Workload& workload) {
    Json containers = at(workload.pod(), "containers");
    const auto saved = read_yaml(workload.annotation(kProbesAnnotation));
    if (!saved) throw InjectRefusal{fmt::format("{}: {}", kProbesAnnotation, saved.error())};

    // Find the container that an earlier injection wrapped. The user may since have replaced its command, and
    // so removed the wrapper. In that case, the mount of the wrapper's volume still identifies the container.
    const auto wrapped = std::find_if(containers.begin(), containers.end(), [](const Json& container) {
        return is_wrapped(container) || !named(at(container, "volumeMounts"), kWrapperVolume).is_null();
    });
    if (saved->empty() || wrapped == containers.end()) return containers;
    for (const char* key : kProbeKeys) {
        const Json& probe = at(saved->front().value, key);
        if (probe.is_object() && at(*wrapped, key).is_null()) (*wrapped)[key] = probe;
    }
    return containers;
}

bool wrapper_checks_readiness(const InjectPlan& plan) {
    return plan.cold() && (plan.custom_config || plan.application_port() == 0 ||
                           network_action(at(plan.container(), "readinessProbe")).is_null());
}

void plan_wrapper(const Workload& workload, InjectPlan& plan) {
    const Json& container = plan.container();
    if (workload.is_job())
        throw InjectRefusal{
            "--exec restarts the program when it exits, so a Job would never complete; give this workload "
            "the label `outrider: none`"};
    const Json& command = items_of(at(container, "command"));
    if (command.empty() || (is_wrapped(container) && end_of_wrapper(command) + 1 == command.end())) {
        throw InjectRefusal{fmt::format(
            "--exec needs an explicit `command` in container {}; write the image's ENTRYPOINT there, and its "
            "CMD into `args`. To see both, run: docker inspect -f '{{{{json .Config}}}}' {}",
            text_of(at(container, "name")), shell_word(text_of(at(container, "image"))))};
    }

    std::int64_t start = 0;
    for (const char* key : kProbeKeys)
        start += seconds_allowed_by(at(container, key));
    const std::int64_t stop = grace_seconds_of(workload.pod()) - pause_of(container);
    plan.start_timeout = wrapper_timeout(container, "--start-timeout", start, kStartSecondsMin);
    plan.stop_timeout = wrapper_timeout(container, "--stop-timeout", stop, kStopSecondsMin);
}

void wrap_application(Workload& workload, const InjectPlan& plan) {
    Json& pod_template = workload.wanted_template();
    Json& pod = pod_template["spec"];
    const Json sidecar = named(at(pod, "initContainers"), "outrider");
    Json& copier = named_entry(pod["initContainers"], "outrider-copy");
    copier["image"] = at(sidecar, "image");
    copier["command"] = Json::array({"/usr/bin/outrider-static", "exec", "--copy-to", kWrapperPath});
    for (const char* key : {"imagePullPolicy", "resources", "securityContext"}) {
        if (sidecar.contains(key)) copier[key] = sidecar[key];
    }
    mount_once(copier, {{"name", kWrapperVolume}, {"mountPath", kWrapperDirectory}});
    if (named(at(pod, "volumes"), kWrapperVolume).is_null())
        named_entry(pod["volumes"], kWrapperVolume)["emptyDir"] = Json::object();

    Json& container = pod["containers"][plan.application];
    const std::string socket = text_of(at(named(at(sidecar, "env"), "OUTRIDER_SOCKET"), "value"));
    const Json probes = probes_with_numbers(plan);
    container["command"] = wrapped_command(plan, socket, probes);
    mount_once(container, {{"name", kWrapperVolume}, {"mountPath", kWrapperDirectory}, {"readOnly", true}});
    mount_once(container, {{"name", "outrider-run"}, {"mountPath", socket.substr(0, socket.rfind('/'))}});
    for (const char* key : kProbeKeys)
        remove_field(workload, container, key);
    // Remove the preStop hook. The wrapper stops the program once its requests have finished, and a hook
    // would delay or preempt that.
    if (!at(container, "lifecycle", "preStop").is_null()) {
        remove_field(workload, container["lifecycle"], "preStop");
        if (container["lifecycle"].empty()) container.erase("lifecycle");
    }
    if (!probes.empty() || !workload.annotation(kProbesAnnotation).empty())
        pod_template["metadata"]["annotations"][kProbesAnnotation] = probes.dump();
}

}  // namespace outrider::cli
