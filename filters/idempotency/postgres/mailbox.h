// Lets other threads call an object on its loop. The object has the mailbox as a member, and may end first.
#pragma once

#include <functional>
#include <memory>
#include <mutex>
#include <utility>

#include "base/uv/loop.h"

namespace outrider::idempotency::postgres {

class Mailbox {
  public:
    explicit Mailbox(uv::Loop& loop) { state_->loop = &loop; }
    ~Mailbox() {
        const std::lock_guard lock(state_->mutex);
        state_->loop = nullptr;
    }
    Mailbox(const Mailbox&) = delete;
    Mailbox& operator=(const Mailbox&) = delete;

    // Any thread may call or destroy the result. Each call posts `callback`, unless the mailbox is gone.
    template <typename T, typename F>
    std::function<void(T)> wrap(F callback) const {
        return [state = state_, run = std::move(callback)](T value) {
            const std::lock_guard lock(state->mutex);
            if (state->loop == nullptr) return;
            // A task must be copyable, and the value may not be.
            state->loop->post([state, run, kept = std::make_shared<T>(std::move(value))] {
                if (state->loop != nullptr) run(std::move(*kept));
            });
        };
    }

  private:
    struct State {
        std::mutex mutex;
        uv::Loop* loop = nullptr;  // null: the mailbox is gone
    };
    std::shared_ptr<State> state_ = std::make_shared<State>();
};

}  // namespace outrider::idempotency::postgres
