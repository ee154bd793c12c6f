// Runs the virtual clock for its parent and all descendants of that parent: timekeeper FILE
//
// After each slice it looks at their threads. If all sleep, they wait for time to pass, and get a whole
// slice. Otherwise they get as much time as they have spent on a core since the last look.
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <map>
#include <string>
#include <vector>

#include <dirent.h>

#include "tests/virtual_clock/clock.h"

using namespace outrider::virtual_clock;

namespace {

std::int64_t read_clock(clockid_t id) {
    timespec time{};
    ::clock_gettime(id, &time);
    return nanos_of(time);
}

std::string folder_of(pid_t process) {
    return "/proc/" + std::to_string(process);
}

std::vector<pid_t> ids_in(const std::string& path) {
    std::vector<pid_t> ids;
    if (DIR* const folder = ::opendir(path.c_str())) {
        while (const dirent* entry = ::readdir(folder))
            if (const pid_t id = std::atoi(entry->d_name)) ids.push_back(id);
        ::closedir(folder);
    }
    return ids;
}

// Two fields of proc_pid_stat(5). A thread that is gone has the defaults.
struct Status {
    char state = 'X';
    pid_t parent = 0;
};

Status status_of(pid_t process, pid_t thread) {
    char text[128] = {};
    const std::string path = folder_of(process) + "/task/" + std::to_string(thread) + "/stat";
    const int file = ::open(path.c_str(), O_RDONLY);
    const char* const name_end = ::read(file, text, sizeof text - 1) > 0 ? std::strrchr(text, ')') : nullptr;
    ::close(file);
    Status status;
    if (name_end != nullptr) std::sscanf(name_end, ") %c %d", &status.state, &status.parent);
    return status;
}

class ProcessTree {
  public:
    // Finds new processes, and returns the CPU time that the tree has used since the last call.
    std::int64_t update() {
        std::map<pid_t, Process> current;
        std::int64_t used = 0;
        for (const pid_t id : ids_in("/proc")) {
            Process process{.in_tree = contains(id)};
            if (clockid_t cpu{}; process.in_tree && ::clock_getcpuclockid(id, &cpu) == 0) {
                process.cpu = read_clock(cpu);
                used += std::max<std::int64_t>(0, process.cpu - known_[id].cpu);
            }
            current[id] = process;
        }
        known_ = std::move(current);
        return used;
    }

    // Returns false if a thread runs, or waits for a core or a disk.
    bool idle() const {
        for (const auto& [id, process] : known_) {
            if (!process.in_tree) continue;
            for (const pid_t thread : ids_in(folder_of(id) + "/task"))
                if (std::strchr("RD", status_of(id, thread).state) != nullptr) return false;
        }
        return true;
    }

  private:
    struct Process {
        bool in_tree = false;
        std::int64_t cpu = 0;
    };

    bool contains(pid_t id) {
        if (id == 0) return false;
        if (!known_.contains(id)) known_[id].in_tree = contains(status_of(id, id).parent);
        return known_[id].in_tree;
    }

    std::map<pid_t, Process> known_ = {{::getppid(), {.in_tree = true}}, {::getpid(), {.in_tree = false}}};
};

}  // namespace

int main(int count, char** arguments) {
    Clock* const clock = count == 2 ? map_clock(arguments[1], true) : nullptr;
    if (clock == nullptr) return 2;
    ProcessTree tree;
    for (const pid_t parent = ::getppid(); ::getppid() == parent;) {
        const std::int64_t used = tree.update();
        const bool idle = tree.idle();
        if (!clock->stopped) {
            clock->lost = std::max<std::int64_t>(clock->lost, read_clock(CLOCK_MONOTONIC) - clock->limit);
            clock->limit += idle ? kSlice : std::min(used, kSlice);
        }
        if (idle) ++clock->idle_slices;
        const timespec slice = timespec_of(kSlice);
        ::nanosleep(&slice, nullptr);
    }
}
