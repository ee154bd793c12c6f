#include "base/process_limits.h"

#include <map>

#include <gtest/gtest.h>

namespace outrider::process_limits_test {
namespace {

// `files` are named by their paths below /sys/fs/cgroup.
CgroupLimits limits_of(const std::string& groups, const std::map<std::string, std::string>& files) {
    return read_cgroup_limits([&](const std::string& path) -> std::string {
        if (path == "/proc/self/cgroup") return groups;
        for (const auto& [name, text] : files) {
            if (path == "/sys/fs/cgroup/" + name) return text;
        }
        return {};
    });
}

TEST(CgroupLimits, TheQuotaIsRoundedUpToProcessors) {
    const struct {
        const char* line;
        std::optional<unsigned> processors;
    } rows[] = {
        {"50000 100000", 1},
        {"100000 100000", 1},
        {"100001 100000", 2},
        {"400000 100000", 4},
        {"1000 100000", 1},
        {"max 100000", {}},
        {"-1 100000", {}},
        {"0 100000", {}},
        {"100000 0", {}},
        {"", {}},
        {" ", {}},
        {"100000", {}},
        {"nonsense 100000", {}},
        {"99999999999 1", 8192},
    };
    for (const auto& row : rows)
        EXPECT_EQ(limits_of("0::/\n", {{"cpu.max", row.line}}).processors, row.processors) << row.line;
}

TEST(CgroupLimits, AContainerHasItsLimitAtTheRoot) {
    EXPECT_EQ(limits_of("0::/\n", {{"memory.max", "268435456\n"}}).memory, Bytes{256 << 20});
    EXPECT_EQ(limits_of("", {{"memory.max", "268435456\n"}}).memory, Bytes{256 << 20});
    EXPECT_EQ(limits_of("0::/\n", {{"memory.max", "max\n"}}).memory, std::nullopt);
    EXPECT_EQ(limits_of("", {}).memory, std::nullopt);
}

TEST(CgroupLimits, TheLowestLimitOnTheWayToTheRootCounts) {
    const CgroupLimits limits = limits_of("0::/system.slice/outrider.service\n",
                                          {{"system.slice/outrider.service/memory.max", "2000\n"},
                                           {"system.slice/outrider.service/cpu.max", "200000 100000\n"},
                                           {"system.slice/memory.max", "1000\n"},
                                           {"system.slice/cpu.max", "400000 100000\n"},
                                           {"user.slice/memory.max", "5\n"}});
    EXPECT_EQ(limits.memory, Bytes{1000});
    EXPECT_EQ(limits.processors, 2u);
}

TEST(CgroupLimits, Version1HasAHierarchyForEachController) {
    const std::string groups = "5:cpuset:/other\n4:memory:/docker/a:b\n3:cpu,cpuacct:/docker/c\n0::/\n";
    const CgroupLimits limits = limits_of(groups, {{"memory/docker/a:b/memory.limit_in_bytes", "4096\n"},
                                                   {"cpu/docker/c/cpu.cfs_quota_us", "250000\n"},
                                                   {"cpu/docker/c/cpu.cfs_period_us", "100000\n"}});
    EXPECT_EQ(limits.memory, Bytes{4096});
    EXPECT_EQ(limits.processors, 3u);
    EXPECT_EQ(limits_of(groups, {{"memory/memory.limit_in_bytes", "4096\n"}}).memory, Bytes{4096});
    EXPECT_EQ(limits_of(groups, {{"memory/memory.limit_in_bytes", "9223372036854771712\n"}}).memory,
              std::nullopt);
}

TEST(ProcessLimits, ThisProcessHasAProcessorAndUsesMemory) {
    EXPECT_GE(processor_count(), 1u);
    EXPECT_GT(memory_in_use().value, 0u);
}

}  // namespace
}  // namespace outrider::process_limits_test
