// Finds the descendants of a process in /proc, and signals them.
#pragma once

#include <optional>
#include <span>
#include <vector>

#include <sys/types.h>

namespace outrider::cli {

struct Descendant {
    pid_t pid = 0;
    pid_t parent = 0;
    pid_t group = 0;
    pid_t session = 0;
};

// Returns false if /proc is missing, or if it shows the processes of another PID namespace.
bool can_list_descendants();

// Includes zombies. The list has each child that `root` has not reaped, but it may miss a deeper descendant
// whose parent ends meanwhile. Returns nothing if /proc cannot be read.
std::optional<std::vector<Descendant>> descendants_of(pid_t root);

// Signals each of their process groups once. Unlike a list of pids, a group includes the child of a recent
// fork.
void signal_groups(std::span<const Descendant> processes, int number);

}  // namespace outrider::cli
