// Runs the virtual clock for its parent and all descendants of that parent: timekeeper FILE
//
// After each slice it looks at their threads. If all sleep, they wait for time to pass, and get a whole
// slice. Otherwise they get as much time as they have spent on a core since the last look.
// They get at least a quarter, because on a crowded machine some thread always waits for a core.
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include <dirent.h>

#include "integration/virtual_clock/clock.h"

using namespace outrider::virtual_clock;

namespace {

std::int64_t read_clock(clockid_t id) {
    timespec time{};
    ::clock_gettime(id, &time);
    return nanos_of(time);
}

std::string directory_of(pid_t process) {
    return "/proc/" + std::to_string(process);
}

std::vector<pid_t> ids_in(const std::string& path) {
    std::vector<pid_t> ids;
    if (DIR* const directory = ::opendir(path.c_str())) {
        while (const dirent* entry = ::readdir(directory))
            if (const pid_t id = std::atoi(entry->d_name)) ids.push_back(id);
        ::closedir(directory);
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
    const std::string path = directory_of(process) + "/task/" + std::to_string(thread) + "/stat";
    const int file = ::open(path.c_str(), O_RDONLY);
    const char* const name_end = ::read(file, text, sizeof text - 1) > 0 ? std::strrchr(text, ')') : nullptr;
    ::close(file);
    Status status;
    if (name_end != nullptr) std::sscanf(name_end, ") %c %d", &status.state, &status.parent);
    return status;
}

enum class Activity { kIdle, kRunnable, kDisk };

class ProcessTree {
  public:
    void find_processes() {
        std::map<pid_t, bool> living;
        for (const pid_t id : ids_in("/proc")) {
            living[id] = contains(id);
            if (living[id]) cpu_times_.try_emplace(id, 0);
        }
        std::erase_if(cpu_times_, [&](const auto& entry) { return !living.contains(entry.first); });
        in_tree_ = std::move(living);
    }

    // Returns the CPU time that the tree has used since the last call.
    std::int64_t cpu_used() {
        std::int64_t used = 0;
        for (auto& [id, time] : cpu_times_) {
            if (clockid_t cpu{}; ::clock_getcpuclockid(id, &cpu) == 0) {
                const std::int64_t before = std::exchange(time, read_clock(cpu));
                used += std::max<std::int64_t>(0, time - before);
            }
        }
        return used;
    }

    // Returns the state of the first thread that is not asleep.
    Activity activity() const {
        for (const auto& [id, time] : cpu_times_) {
            for (const pid_t thread : ids_in(directory_of(id) + "/task")) {
                const char state = status_of(id, thread).state;
                if (state == 'R') return Activity::kRunnable;
                if (state == 'D') return Activity::kDisk;
            }
        }
        return Activity::kIdle;
    }

  private:
    bool contains(pid_t id) {
        if (id == 0) return false;
        if (!in_tree_.contains(id)) in_tree_[id] = contains(status_of(id, id).parent);
        return in_tree_[id];
    }

    static constexpr bool kInside = true;
    static constexpr bool kOutside = false;
    std::map<pid_t, bool> in_tree_ = {{::getppid(), kInside}, {::getpid(), kOutside}};
    std::map<pid_t, std::int64_t> cpu_times_;
};

}  // namespace

int main(int count, char** arguments) {
    Clock* const clock = count == 2 ? map_clock(arguments[1], true) : nullptr;
    if (clock == nullptr) return 2;
    ProcessTree tree;
    const pid_t parent = ::getppid();
    for (unsigned look = 0; ::getppid() == parent; ++look) {
        // Listing /proc costs more than all the rest.
        if (look % 5 == 0) tree.find_processes();
        const std::int64_t used = tree.cpu_used();
        const Activity activity = tree.activity();
        const bool idle = activity == Activity::kIdle;
        const std::int64_t least = activity == Activity::kDisk ? 0 : kSlice / 4;
        if (!clock->stopped) {
            clock->lost = std::max<std::int64_t>(clock->lost, read_clock(CLOCK_MONOTONIC) - clock->limit);
            clock->limit += idle ? kSlice : std::clamp(used, least, kSlice);
        }
        if (idle) ++clock->idle_slices;
        const timespec slice = timespec_of(kSlice);
        ::nanosleep(&slice, nullptr);
    }
}
