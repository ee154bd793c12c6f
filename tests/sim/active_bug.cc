// Defines the switch of the deliberate bugs, for the programs named *_bugs (bite.py).
namespace outrider {
extern int active_bug;
int active_bug = 0;
}  // namespace outrider
