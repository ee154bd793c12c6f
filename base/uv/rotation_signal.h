// SIGUSR1 tells a sidecar to reopen its access log. Rotation scripts send it to processes by name, so no
// outrider process may die of it. The signal is therefore blocked in all threads from start to exit.
#pragma once

#include <functional>
#include <memory>

#include "base/uv/poll.h"

namespace outrider::uv {

// Call this before any thread starts.
void block_rotation_signal();
// Call this before the exec of a foreign program. That program gets the usual SIGUSR1, and no earlier one.
void release_rotation_signal();

// Calls `f` on the loop's thread for the blocked signal, even if the signal arrived earlier.
class RotationSignal final : private Poll::Handler {
  public:
    RotationSignal(Loop& loop, std::function<void()> f);
    ~RotationSignal();

  private:
    void on_readable() override;
    void on_writable() override {}

    const std::function<void()> f_;
    int fd_ = -1;
    std::unique_ptr<Poll> poll_;
};

}  // namespace outrider::uv
