// Finds the descendants of a process in /proc, and signals them. A wrapper needs that because the processes
// of its program may leave their process group or session.
#pragma once

#include <optional>
#include <span>
#include <vector>

#include <sys/types.h>

namespace outrider::cli {

// Holds the ids of a process, its parent, its process group and its session.
struct Descendant {
    pid_t pid = 0;
    pid_t parent = 0;
    pid_t group = 0;
    pid_t session = 0;
};

// Returns false if /proc is missing, or if it shows the processes of another PID namespace.
bool can_list_descendants();

// Returns the descendants of `root`, including zombies, or nothing if /proc cannot be read. The list has each
// child that `root` has not reaped, but it may miss a deeper descendant whose parent ends meanwhile.
std::optional<std::vector<Descendant>> descendants_of(pid_t root);

// Sends the signal `number` once to each process group of `processes`, and ignores failures. Unlike a list of
// pids, a group includes a child that was forked after the list was made.
void signal_groups(std::span<const Descendant> processes, int number);

}  // namespace outrider::cli
