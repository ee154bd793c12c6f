#include "base/uv/rotation_signal.h"

#include <csignal>
#include <utility>

#include <sys/signalfd.h>
#include <unistd.h>

#include "base/log.h"

namespace outrider::uv {
namespace {

sigset_t rotation_set() {
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, SIGUSR1);
    return set;
}

}  // namespace

void block_rotation_signal() {
    const sigset_t set = rotation_set();
    ::pthread_sigmask(SIG_BLOCK, &set, nullptr);
}

void release_rotation_signal() {
    // Install an empty handler before unblocking, so that a pending SIGUSR1 does not end the process. Setting
    // SIG_IGN would also protect the process. But the program that is executed next would inherit SIG_IGN,
    // whereas it does not inherit a handler.
    const auto previous = std::signal(SIGUSR1, [](int) {});
    if (previous == SIG_IGN) std::signal(SIGUSR1, SIG_IGN);
    const sigset_t set = rotation_set();
    ::pthread_sigmask(SIG_UNBLOCK, &set, nullptr);
}

RotationSignal::RotationSignal(Loop& loop, std::function<void()> on_signal)
    : on_signal_(std::move(on_signal)) {
    const sigset_t set = rotation_set();
    fd_ = ::signalfd(-1, &set, SFD_NONBLOCK | SFD_CLOEXEC);
    auto poll = fd_ >= 0 ? Poll::open(loop, fd_, *this) : Error{"out of file descriptors"};
    if (!poll) {
        log_warning("SIGUSR1 will not reopen the access log: {}", poll.error());
        return;
    }
    poll_ = std::move(*poll);
    poll_->watch(/*readable=*/true, /*writable=*/false);
}

RotationSignal::~RotationSignal() {
    poll_.reset();
    if (fd_ >= 0) ::close(fd_);
}

void RotationSignal::on_readable() {
    signalfd_siginfo info{};
    if (::read(fd_, &info, sizeof info) > 0) on_signal_();
}

}  // namespace outrider::uv
