#include "base/process_limits.h"

#include <algorithm>
#include <array>
#include <cstdint>
#include <fstream>
#include <sstream>

#include <sched.h>
#include <unistd.h>

namespace outrider {
namespace {

constexpr std::int64_t kProcessorsMax = 8192;  // Linux supports no more
// For "no limit", cgroup v1 shows a number just below 2^63.
constexpr std::int64_t kUnlimitedBytes = std::int64_t{1} << 62;

std::string read_text(const std::string& path) {
    std::ostringstream text;
    text << std::ifstream(path).rdbuf();
    return text.str();
}

// `text` is "QUOTA PERIOD". "max" and -1 mean no limit.
std::optional<unsigned> parse_quota(const std::string& text) {
    std::istringstream in(text);
    std::int64_t quota = 0;
    std::int64_t period = 0;
    if (!(in >> quota >> period) || quota <= 0 || period <= 0) return {};
    return static_cast<unsigned>(std::min((quota - 1) / period + 1, kProcessorsMax));
}

std::optional<Bytes> parse_memory(const std::string& text) {
    std::istringstream in(text);
    std::int64_t bytes = 0;
    if (!(in >> bytes) || bytes <= 0 || bytes >= kUnlimitedBytes) return {};
    return Bytes{static_cast<std::uint64_t>(bytes)};
}

template <typename T>
void keep_lowest(std::optional<T>& lowest, const std::optional<T>& other) {
    if (other && (!lowest || *other < *lowest)) lowest = other;
}

// A line of /proc/self/cgroup is "ID:CONTROLLERS:PATH". The line of cgroup v2 names no controller.
std::string group_path(const std::string& groups, const std::string& controller) {
    std::istringstream lines(groups);
    std::string id;
    std::string controllers;
    std::string path;
    while (std::getline(lines, id, ':') && std::getline(lines, controllers, ':') &&
           std::getline(lines, path)) {
        if (("," + controllers + ",").find("," + controller + ",") != std::string::npos) return path;
    }
    return {};
}

// Visits the directory of this process's cgroup, and those of its ancestors. Inside a container, only the
// topmost directory may exist.
void visit_groups(const std::string& groups, const std::string& controller,
                  const std::function<void(const std::string& directory)>& visit) {
    const std::string root = controller.empty() ? "/sys/fs/cgroup" : "/sys/fs/cgroup/" + controller;
    std::string path = group_path(groups, controller);
    while (path.size() > 1 && path.front() == '/') {
        visit(root + path + "/");
        path.resize(path.rfind('/'));
    }
    visit(root + "/");
}

}  // namespace

CgroupLimits read_cgroup_limits(const ReadFile& read) {
    const std::string groups = read("/proc/self/cgroup");
    CgroupLimits out;

    // cgroup v2 has one hierarchy.
    visit_groups(groups, "", [&](const std::string& directory) {
        keep_lowest(out.processors, parse_quota(read(directory + "cpu.max")));
        keep_lowest(out.memory, parse_memory(read(directory + "memory.max")));
    });

    // cgroup v1 has a hierarchy for each controller.
    visit_groups(groups, "cpu", [&](const std::string& directory) {
        keep_lowest(out.processors, parse_quota(read(directory + "cpu.cfs_quota_us") + " " +
                                                read(directory + "cpu.cfs_period_us")));
    });
    visit_groups(groups, "memory", [&](const std::string& directory) {
        keep_lowest(out.memory, parse_memory(read(directory + "memory.limit_in_bytes")));
    });
    return out;
}

unsigned processor_count() {
    // Use several cpu_set_t, because one holds only 1024 CPUs, and the call fails if the buffer is smaller
    // than the kernel's own CPU mask.
    std::array<cpu_set_t, kProcessorsMax / CPU_SETSIZE> sets{};
    if (::sched_getaffinity(0, sizeof sets, sets.data()) != 0) return 1;
    return static_cast<unsigned>(std::max(1, CPU_COUNT_S(sizeof sets, sets.data())));
}

std::optional<unsigned> processor_quota() {
    return read_cgroup_limits(read_text).processors;
}

std::optional<Bytes> memory_limit() {
    static const std::optional<Bytes> limit = read_cgroup_limits(read_text).memory;
    return limit;
}

Bytes memory_in_use() {
    std::istringstream pages(read_text("/proc/self/statm"));
    std::uint64_t mapped = 0;
    std::uint64_t resident = 0;
    std::uint64_t file_backed = 0;
    pages >> mapped >> resident >> file_backed;
    return {(resident - std::min(resident, file_backed)) *
            static_cast<std::uint64_t>(::sysconf(_SC_PAGESIZE))};
}

}  // namespace outrider
