// Injects a deliberate bug, to prove that a simulator finds that bug (tests/sim/bite.py).
//
// Each simulated component lists its bugs in an enum in its bugs.h, with numbers that are unique in the
// whole tree. The code asks bug(which) whether to misbehave. In a build without OUTRIDER_BUGS, the answer is
// a constant false.
#pragma once

namespace outrider {

#if defined(OUTRIDER_BUGS)
// Holds the number of the bug that is switched on, or 0 for none.
extern int active_bug;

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
