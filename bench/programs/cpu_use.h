// Measures the CPU time that other processes have used, which is the benchmarks' primary metric.
#pragma once

#include <cstdint>
#include <vector>

#include <sys/types.h>

namespace outrider::bench {

struct CpuUse {
    // This is exact and covers all threads: the first field of /proc/PID/task/TID/schedstat.
    std::uint64_t run_ns = 0;
    // These are utime and stime of /proc/PID/stat. Ticks are coarse (10 ms), so they only give the system
    // share.
    std::uint64_t user_ticks = 0;
    std::uint64_t system_ticks = 0;

    friend CpuUse operator-(const CpuUse& a, const CpuUse& b) {
        return {a.run_ns - b.run_ns, a.user_ticks - b.user_ticks, a.system_ticks - b.system_ticks};
    }
};

// Returns the sum over the processes. A process that has exited counts as zero.
CpuUse cpu_use_of(const std::vector<pid_t>& pids);

}  // namespace outrider::bench
