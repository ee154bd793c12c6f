// Injects a deliberate bug, to prove that a simulator finds it (tests/sim/bite.py). Each core numbers its
// bugs in a bugs.h, and the numbers are unique. Only builds with OUTRIDER_BUGS contain the bugs.
#pragma once

namespace outrider {

#if defined(OUTRIDER_BUGS)
extern int active_bug;  // 0 = none
template <typename Bug>
bool bug(Bug which) {
    return active_bug == static_cast<int>(which);
}
#else
template <typename Bug>
constexpr bool bug(Bug) {
    return false;
}
#endif

}  // namespace outrider
