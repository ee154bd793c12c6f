// Refers to a callable without owning it, like std::function_ref of C++26. It allocates nothing, and must not
// outlive the callable.
#pragma once

#include <type_traits>
#include <utility>

namespace outrider {

template <typename Signature>
class FunctionRef;

template <typename R, typename... Args>
class FunctionRef<R(Args...)> {
  public:
    template <typename F>
        requires(!std::is_same_v<F, FunctionRef>)
    FunctionRef(const F& callable)  // NOLINT: implicit, like std::function
        : callable_(&callable), call_([](const void* target, Args... args) -> R {
              return (*static_cast<const F*>(target))(std::forward<Args>(args)...);
          }) {}

    R operator()(Args... args) const { return call_(callable_, std::forward<Args>(args)...); }

  private:
    const void* callable_;
    R (*call_)(const void*, Args...);
};

}  // namespace outrider
