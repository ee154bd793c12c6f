// Ties callbacks to the lifetime of their receiver, for services that cannot cancel a callback themselves: a
// resolver, a store, or Loop::post(). The receiver has the scope as a member. Only one thread may use it.
#pragma once

#include <memory>
#include <utility>

namespace outrider {

class CallbackScope {
  public:
    CallbackScope() = default;
    CallbackScope(const CallbackScope&) = delete;
    CallbackScope& operator=(const CallbackScope&) = delete;

    // Returns a callback that does nothing once this scope is cancelled or destroyed.
    template <typename F>
    auto wrap(F callback) const {
        return [token = std::weak_ptr(token_), f = std::move(callback)](auto&&... arguments) {
            if (!token.expired()) f(std::forward<decltype(arguments)>(arguments)...);
        };
    }
    void cancel() { token_.reset(); }

  private:
    std::shared_ptr<char> token_ = std::make_shared<char>();
};

}  // namespace outrider
