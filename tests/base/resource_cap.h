// Caps the memory and the CPU time of a test's scope, to show that oversized input is refused cheaply.
#pragma once

#include <cstddef>
#include <fstream>
#include <map>
#include <string>
#include <string_view>

#include <gtest/gtest.h>
#include <sys/resource.h>
#include <unistd.h>

#include "tests/base/cpu_time.h"

namespace outrider {

// Within its scope, the process can map only `mebibytes` more memory; a further allocation throws, which
// fails the test. Sanitizers map their own memory, so only the time is capped under them.
//
// The time is capped at a multiple of what a reference loop takes, so the cap also holds under an emulator.
// It is several seconds on a typical machine, and detects quadratic work, not slow code.
class ResourceCap {
  public:
    explicit ResourceCap(std::size_t mebibytes) : time_max_(kReferenceLoops * reference_loop()) {
        EXPECT_EQ(::getrlimit(RLIMIT_AS, &before_), 0);
        std::size_t pages = 0;
        std::ifstream("/proc/self/statm") >> pages;
        const std::size_t mapped = pages * static_cast<std::size_t>(::getpagesize());
        if (mapped > kSanitizerMapsBytes) return;
        const rlimit capped{mapped + (mebibytes << 20), before_.rlim_max};
        EXPECT_EQ(::setrlimit(RLIMIT_AS, &capped), 0);
    }

    ~ResourceCap() {
        ::setrlimit(RLIMIT_AS, &before_);
        EXPECT_LT((cpu_time() - began_).count(), time_max_.count()) << "seconds of CPU time";
    }

    ResourceCap(const ResourceCap&) = delete;
    ResourceCap& operator=(const ResourceCap&) = delete;

  private:
    static constexpr int kReferenceLoops = 1000;
    static constexpr std::size_t kSanitizerMapsBytes = std::size_t{1} << 40;

    static std::chrono::duration<double> reference_loop() {
        const auto began = cpu_time();
        std::map<int, int> numbers;
        for (int i = 0; i < 10'000; ++i)
            numbers[i] = i;
        return cpu_time() - began;
    }

    const std::chrono::duration<double> time_max_;
    const std::chrono::duration<double> began_ = cpu_time();
    rlimit before_{};
};

inline std::string repeated(std::string_view piece, std::size_t count) {
    const std::size_t size = piece.size() * count;
    std::string out(piece.substr(0, size));
    out.reserve(size);
    while (out.size() < size)
        out.append(out, 0, size - out.size());
    return out;
}

}  // namespace outrider
