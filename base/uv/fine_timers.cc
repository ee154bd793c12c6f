#include "base/uv/fine_timers.h"

#include <algorithm>
#include <cstdint>
#include <utility>

#include <sys/timerfd.h>
#include <unistd.h>

namespace outrider::uv {

FineTimers::~FineTimers() {
    poll_.reset();
    if (fd_ >= 0) ::close(fd_);
}

bool FineTimers::open() {
    if (fd_ < 0) fd_ = ::timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);
    if (fd_ < 0) return false;
    auto poll = Poll::open(loop_, fd_, *this);
    if (!poll) return false;
    poll_ = std::move(*poll);
    poll_->watch(/*readable=*/true, /*writable=*/false);
    return true;
}

void FineTimers::schedule(FineTimer& timer, Duration after) {
    loop_.schedule(timer, after);
    if (poll_ || open()) watch(timer);
}

void FineTimers::watch(FineTimer& timer) {
    timers_.push_back(timer);
    if (timer.deadline() >= armed_for_) return;
    armed_for_ = timer.deadline();

    // A delay of zero would disarm the descriptor.
    const Duration delay = std::max(armed_for_ - read_clock(), Duration(1));
    itimerspec setting{};
    setting.it_value.tv_sec = delay / std::chrono::seconds(1);
    setting.it_value.tv_nsec = (delay % std::chrono::seconds(1)).count();
    ::timerfd_settime(fd_, 0, &setting, nullptr);
}

void FineTimers::on_readable() {
    std::uint64_t expirations = 0;
    if (::read(fd_, &expirations, sizeof expirations) < 0) return;
    const Instant now = loop_.now();

    // In tests, the loop's clock may be stopped while the kernel's clock runs. Rearming the timerfd would
    // then make the loop spin, so leave the remaining timers to the timer wheel.
    const bool clock_runs = now >= armed_for_;
    armed_for_ = Instant::max();

    // Move the timers to a separate list first, because a callback may schedule or destroy any timer.
    List<FineTimer> unvisited;
    while (FineTimer* const timer = timers_.front())
        unvisited.push_back(*timer);
    while (FineTimer* const timer = unvisited.front()) {
        timer->leave_list();
        if (timer->deadline() <= now) {
            loop_.cancel(*timer);
            timer->on_timeout(now);
        } else if (timer->scheduled() && clock_runs) {
            watch(*timer);
        }
    }
}

}  // namespace outrider::uv
