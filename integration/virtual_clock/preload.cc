// Makes outrider and its stores read the virtual clock: LD_PRELOAD=libvirtual_clock.so VIRTUAL_CLOCK=FILE.
//
// Other programs keep the machine's clock, because they wait in ways that this file does not cover.
// The kernel's own timers, such as TCP's, keep it too.
#include <cerrno>
#include <cstdlib>
#include <cstring>

#include <dlfcn.h>
#include <pthread.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <sys/time.h>

#include "integration/virtual_clock/clock.h"

using namespace outrider::virtual_clock;

namespace {

// A sanitizer's allocator reads the clock before any constructor has run, and must not reach dlsym.
int (*read_machine)(clockid_t, timespec*) = [](clockid_t id, timespec* time) {
    return static_cast<int>(::syscall(SYS_clock_gettime, id, time));
};
decltype(&::epoll_pwait) next_epoll_pwait;
int (*next_clockwait)(pthread_cond_t*, pthread_mutex_t*, clockid_t, const timespec*);
const Clock* shared = nullptr;
// These are the distances of two other clocks from CLOCK_MONOTONIC.
std::int64_t wall_offset = 0;
std::int64_t boot_offset = 0;

std::int64_t machine(clockid_t id = CLOCK_MONOTONIC) {
    timespec time{};
    read_machine(id, &time);
    return nanos_of(time);
}

std::int64_t offset_of(clockid_t id) {
    for (;;) {
        const std::int64_t before = machine();
        const std::int64_t offset = machine(id) - before;
        // A stall between the two readings would falsify the offset.
        if (machine() - before < kMillisecond / 10) return offset;
    }
}

std::int64_t now() {
    const std::int64_t limit = shared->limit;
    const std::int64_t lost = shared->lost;
    return std::min(machine() - lost, limit) + shared->skipped;
}

// Returns how long to sleep before the next look at the clock. Frequent looks would keep the process busy.
std::int64_t step_of(std::int64_t left) {
    const bool standing = machine() - shared->lost > shared->limit + kMillisecond;
    return std::clamp(left, standing ? kSlice / 2 : 0, kSleepMax);
}

template <typename Function>
void find_next(Function& function, const char* name) {
    function = reinterpret_cast<Function>(::dlsym(RTLD_NEXT, name));
}

__attribute__((constructor)) void start() {
    find_next(read_machine, "clock_gettime");
    find_next(next_epoll_pwait, "epoll_pwait");
    find_next(next_clockwait, "pthread_cond_clockwait");
    const char* const path = std::getenv("VIRTUAL_CLOCK");
    for (const char* program : {"outrider", "redis-server", "postgres"}) {
        if (path == nullptr || std::strcmp(program_invocation_short_name, program) != 0) continue;
        wall_offset = offset_of(CLOCK_REALTIME);
        boot_offset = offset_of(CLOCK_BOOTTIME);
        shared = map_clock(path, false);
        if (shared == nullptr) std::abort();
    }
}

}  // namespace

// NOLINTBEGIN: the C library's own signatures
extern "C" {

int clock_gettime(clockid_t id, timespec* time) noexcept {
    if (shared == nullptr) return read_machine(id, time);
    if (id == CLOCK_MONOTONIC || id == CLOCK_MONOTONIC_COARSE) {
        *time = timespec_of(now());
    } else if (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE) {
        *time = timespec_of(now() + wall_offset);
    } else if (id == CLOCK_BOOTTIME) {
        *time = timespec_of(now() + boot_offset);
    } else {
        return read_machine(id, time);
    }
    return 0;
}

int gettimeofday(timeval* time, void* zone) noexcept {
    if (zone != nullptr) std::memset(zone, 0, sizeof(struct timezone));
    const timespec wall = timespec_of(shared != nullptr ? now() + wall_offset : machine(CLOCK_REALTIME));
    *time = {wall.tv_sec, wall.tv_nsec / 1000};
    return 0;
}

time_t time(time_t* seconds) noexcept {
    timeval wall{};
    gettimeofday(&wall, nullptr);
    if (seconds != nullptr) *seconds = wall.tv_sec;
    return wall.tv_sec;
}

// The wait ends only for an event or at its virtual deadline, so a lost wake-up still shows as a hang.
int epoll_pwait(int epoll, epoll_event* events, int count, int millis, const sigset_t* mask) {
    if (shared == nullptr || millis <= 0) return next_epoll_pwait(epoll, events, count, millis, mask);
    const std::int64_t deadline = now() + millis * kMillisecond;
    for (std::int64_t left = millis * kMillisecond; left > 0; left = deadline - now()) {
        const auto step = static_cast<int>((step_of(left) + kMillisecond - 1) / kMillisecond);
        if (const int ready = next_epoll_pwait(epoll, events, count, step, mask)) return ready;
    }
    return 0;
}

int epoll_wait(int epoll, epoll_event* events, int count, int millis) {
    return epoll_pwait(epoll, events, count, millis, nullptr);
}

// A condition variable may wake early, so this sleeps only once.
int pthread_cond_clockwait(pthread_cond_t* condition, pthread_mutex_t* mutex, clockid_t id,
                           const timespec* deadline) {
    if (shared == nullptr) return next_clockwait(condition, mutex, id, deadline);
    timespec time{};
    clock_gettime(id, &time);
    const std::int64_t left = nanos_of(*deadline) - nanos_of(time);
    time = timespec_of(machine() + step_of(left));
    next_clockwait(condition, mutex, CLOCK_MONOTONIC, &time);
    return left <= 0 ? ETIMEDOUT : 0;
}
}
// NOLINTEND
