// A timer that is a named member of its owner. A class with several deadlines has one for each:
//
//   void on_query_deadline();
//   MemberTimer<&Sentinels::on_query_deadline> query_deadline_{*this};
#pragma once

#include "base/time.h"
#include "base/timer_wheel.h"

namespace outrider {

// `kHandler` is a member function that takes nothing, or the current Instant. The handler may destroy the
// owner. Destroying the owner cancels the timer.
//
// The second parameter only lets g++ see that the owner may be in an anonymous namespace.
template <auto kHandler, typename Handler = decltype(kHandler)>
class MemberTimer;

template <typename Owner, typename... Now, void (Owner::*kHandler)(Now...)>
class MemberTimer<kHandler, void (Owner::*)(Now...)> final : public Timer {
  public:
    explicit MemberTimer(Owner& owner) : owner_(owner) {}

  private:
    void on_timeout([[maybe_unused]] Instant now) override {
        if constexpr (sizeof...(Now) == 0) {
            (owner_.*kHandler)();
        } else {
            (owner_.*kHandler)(now);
        }
    }

    Owner& owner_;
};

}  // namespace outrider
