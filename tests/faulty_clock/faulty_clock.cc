// Injects clock faults into a real process: LD_PRELOAD=libfaulty_clock.so.
// integration/harness/faults/faulty_clock.py controls it.
//
// It intercepts only clock reads. Waits that the kernel times (epoll_wait, sleeps) take their real time.
// (Debian's libfaketime also rewrites sleeps and timed waits, and some of those fail when its time is
// changed.)
//
// Invariants
//   * The wall clock is the machine's plus `wall_offset_nanos`, so it jumps when that field is written.
//   * The monotonic clocks (including CLOCK_BOOTTIME) equal the machine's when the library is loaded. From
//     then on they run at the rate that was set at that time, and never go backward.
//   * All clocks are ahead by `skipped_nanos`, which only grows. A wait for an absolute time, such as that of
//     a condition variable, therefore times out later by the same amount.
//
// FAULTY_CLOCK_CONTROL names a file that contains a struct Control. Both the test and this library map it.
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
    std::atomic<std::int64_t> rate_ppm;  // monotonic clock's speedup; read once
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
        // A coarse clock may still be behind `begun`.
        const std::int64_t passed = nanos_of(monotonic) - faults.begun;
        *at =
            timespec_of(nanos_of(*at) + faults.control->skipped_nanos + passed / kMillion * faults.rate_ppm +
                        passed % kMillion * faults.rate_ppm / kMillion);
    }
    return result;
}
// NOLINTEND
