// Decides what a workload gets. The options of an earlier injection are read from the workload itself.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <set>
#include <string>

#include "base/time.h"
#include "cli/inject/inject.h"
#include "cli/inject/workload.h"
#include "config/settings/settings.h"

namespace outrider::cli {

inline constexpr const char* kFileAnnotation = "outrider/config";
inline constexpr const char* kUpstreamAnnotation = "outrider/upstream";
inline constexpr const char* kServiceAnnotation = "outrider/service";
inline constexpr const char* kStandbyAnnotation = "outrider/standby";
inline constexpr const char* kLeaseTimeAnnotation = "outrider/lease";
// Keeps the probes that --exec removes, because each injection makes the health check from them.
inline constexpr const char* kProbesAnnotation = "outrider/probes";
inline constexpr const char* kKeysVariable = "KEYS_URL";
inline constexpr const char* kServiceVariable = "SERVICE_NAME";
inline constexpr const char* kSidecarLabel = "outrider/sidecar";
inline constexpr const char* kStatusPortName = "outrider-status";
inline constexpr const char* kProbeKeys[] = {"startupProbe", "readinessProbe", "livenessProbe"};

struct InjectPlan {
    std::string image;    // empty: stays
    std::string service;  // owns the keys; empty: ambiguous
    bool service_is_option = false;
    // The Secret with the store's URL. Both are empty without one.
    std::string keys_secret;
    std::string keys_key;
    std::optional<config::Standby> standby;  // --leader or --exec
    std::string lease;
    std::string lease_time;  // empty: the default

    // True for a file that the user wrote or edited. Otherwise `file` goes into the annotation.
    bool own_file = false;
    std::string config_map;
    std::string file;
    // Has a value if the file's text is known, and loads.
    std::optional<config::Settings> settings;

    // The pod's containers, with the probes that an earlier --exec removed.
    Json containers;
    std::size_t application = 0;
    // Has no value for a program without a port.
    std::optional<config::HostPort> upstream;
    // These apply to the program of a cold standby.
    Duration start_timeout{};
    Duration stop_timeout{};

    // A GET of one of these paths stays in its pod, although the pod is a follower.
    std::set<std::string> scrape_paths;

    // False if the sidecar takes no requests from other pods.
    bool inbound = true;
    std::uint16_t port = 0;
    std::string port_name;
    std::uint16_t admin_port = 0;
    std::uint16_t status_port = 0;  // 0: none
    std::uint16_t probe_port = 0;

    // The quorum's namespace is empty without --control. The two members for gossip then have no meaning.
    std::string control;
    std::string gossip_service;
    std::uint16_t gossip_port = 0;

    bool cold() const { return standby == config::Standby::kCold; }
    const Json& container() const { return containers[application]; }
    std::uint16_t application_port() const { return upstream ? upstream->port : 0; }
};

// Throws InjectRefusal.
InjectPlan plan_injection(const Workload& workload, const InjectOptions& options);

}  // namespace outrider::cli
