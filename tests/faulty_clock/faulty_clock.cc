// A clock that is wrong, under a real process: LD_PRELOAD=libfaulty_clock.so.
// integration/harness/faults/faulty_clock.py drives it.
//
// It stands between the process and the reading of clocks, and nowhere else: what the kernel times
// (epoll_wait, sleeps) takes as long as it does. (Debian's libfaketime also rewrites sleeps and timed waits,
// some of which then fail when its time is changed.)
//
// Invariants
//   * The wall clock is the machine's and `wall_offset_nanos`: it jumps when that is written.
//   * The monotonic clocks (CLOCK_BOOTTIME, too) are the machine's when the library is loaded, and runs from
//   there at the rate that was set then.
//     It never goes back.
//   * All clocks are ahead by `skipped_nanos`, which only grows. A wait for an absolute time, as that of a
//     condition variable, then times out later by as much.
//
// FAULTY_CLOCK_CONTROL names a file of struct Control, mapped by both sides.
#include <atomic>
#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <ctime>

#include <dlfcn.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

namespace {

constexpr std::int64_t kNanos = 1'000'000'000;
constexpr std::int64_t kMillion = 1'000'000;

struct Control {
    std::atomic<std::int64_t> wall_offset_nanos;
    std::atomic<std::int64_t>
        rate_ppm;  // how much faster than the machine's the monotonic clock runs; read once
    std::atomic<std::uint64_t> wall_reads;
    std::atomic<std::int64_t> skipped_nanos;
};

using Reader = int(clockid_t, timespec*);

// A sanitizer's allocator reads the clock before any constructor has run, and must not reach dlsym.
Reader* real = [](clockid_t id, timespec* at) {
    return static_cast<int>(::syscall(SYS_clock_gettime, id, at));
};

std::int64_t nanos_of(const timespec& at) {
    return at.tv_sec * kNanos + at.tv_nsec;
}

timespec timespec_of(std::int64_t nanos) {
    return {nanos / kNanos, nanos % kNanos};
}

struct Clock {
    Control* control = nullptr;
    std::int64_t rate_ppm = 0;
    std::int64_t begun = 0;  // on the monotonic clock

    Clock() {
        real = reinterpret_cast<Reader*>(::dlsym(RTLD_NEXT, "clock_gettime"));
        const char* path = std::getenv("FAULTY_CLOCK_CONTROL");
        if (path == nullptr) return;
        const int fd = ::open(path, O_RDWR | O_CLOEXEC);
        void* const mapped = ::mmap(nullptr, sizeof(Control), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
        if (mapped == MAP_FAILED) {
            std::fprintf(stderr, "faulty_clock: cannot open %s\n", path);
            std::abort();
        }
        ::close(fd);
        control = static_cast<Control*>(mapped);
        rate_ppm = control->rate_ppm;
        timespec now = {};
        real(CLOCK_MONOTONIC, &now);
        begun = nanos_of(now);
    }
};

Clock faults;

}  // namespace

// NOLINTBEGIN: the C library's own signature
extern "C" __attribute__((visibility("default"))) int clock_gettime(clockid_t id, timespec* at) noexcept {
    const int result = real(id, at);
    if (result != 0 || faults.control == nullptr) return result;
    if (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE) {
        ++faults.control->wall_reads;
        *at = timespec_of(nanos_of(*at) + faults.control->wall_offset_nanos + faults.control->skipped_nanos);
    } else if (id == CLOCK_MONOTONIC || id == CLOCK_MONOTONIC_COARSE || id == CLOCK_BOOTTIME) {
        timespec monotonic = *at;
        if (id == CLOCK_BOOTTIME) real(CLOCK_MONOTONIC, &monotonic);
        // A coarse clock may still be before the beginning.
        const std::int64_t passed = nanos_of(monotonic) - faults.begun;
        *at =
            timespec_of(nanos_of(*at) + faults.control->skipped_nanos + passed / kMillion * faults.rate_ppm +
                        passed % kMillion * faults.rate_ppm / kMillion);
    }
    return result;
}
// NOLINTEND
