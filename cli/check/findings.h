// Compares the sidecars of one Deployment or StatefulSet to find problems that no single sidecar can detect.
// docs/inject.md lists the checks. The code tolerates input of any shape, and does no I/O.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/time.h"
#include "cli/inject/value.h"

namespace outrider::cli {

struct AskedPod {
    Json object;

    // Holds the output of `outrider top --json`. If that is null, `failure` says why.
    Json overview{};
    std::string failure{};
};

struct WorkloadSurvey {
    Json workload;
    std::vector<AskedPod> pods{};  // only live ones
    Json services{};               // all of the namespace
    WallTime now{};
};

struct CheckResult {
    enum class Level : std::uint8_t { kOk, kNote, kFinding };

    std::string check;  // such as "store"
    Level level = Level::kOk;
    std::string what{};
    std::string action{};

    // A healthy workload can show this finding for a moment, so the command asks again.
    bool may_be_brief = false;
};

// Returns true if the pod belongs to the workload, and is neither ending nor ended.
bool is_live_pod_of(const Json& workload, const Json& pod);

// Takes a pod or a pod template.
bool has_sidecar(const Json& pod);

// Returns a few words for the pod's line, such as "ready" or "cannot be asked".
std::string pod_state(const WorkloadSurvey& survey, const AskedPod& pod);

std::vector<CheckResult> check_workload(const WorkloadSurvey& survey);

}  // namespace outrider::cli
