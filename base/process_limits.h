// Reads how many CPUs and how much memory the kernel grants this process.
//
// A limit may stand on the process's own control group (a systemd unit), on the root of the hierarchy (a
// container), or anywhere between. The lowest one counts. Both cgroup v1 and v2 are understood.
#pragma once

#include <functional>
#include <optional>
#include <string>

#include "base/units.h"

namespace outrider {

struct CgroupLimits {
    std::optional<unsigned> processors;  // the quota, rounded up
    std::optional<Bytes> memory;
};

// Returns a file's text, or an empty text if the file cannot be read.
using ReadFile = std::function<std::string(const std::string& path)>;
CgroupLimits read_cgroup_limits(const ReadFile& read);

// Returns the CPUs that both the affinity and the quota allow, at least 1.
unsigned processor_count();
// The limit is read once, so that all defaults of a process follow the same value.
std::optional<Bytes> memory_limit();
// Returns the memory that this process uses and the kernel cannot reclaim.
Bytes memory_in_use();

}  // namespace outrider
