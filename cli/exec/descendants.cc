#include "cli/exec/descendants.h"

#include <array>
#include <cerrno>
#include <csignal>
#include <cstring>
#include <filesystem>
#include <map>
#include <memory>
#include <set>
#include <sstream>
#include <string>

#include <dirent.h>
#include <fcntl.h>
#include <unistd.h>

#include "base/bytes.h"

namespace outrider::cli {

namespace {

// Fills in the parent, group and session of `process.pid`. Returns 0, or the errno of the failure.
int read_stat(Descendant& process) {
    const int fd = ::open(("/proc/" + std::to_string(process.pid) + "/stat").c_str(), O_RDONLY | O_CLOEXEC);
    if (fd < 0) return errno;
    std::array<char, 256> text{};
    const int error = ::read(fd, text.data(), text.size() - 1) < 0 ? errno : 0;
    ::close(fd);
    if (error != 0) return error;

    // The line is "PID (NAME) STATE PARENT GROUP SESSION …", and a name may contain parentheses (proc(5)).
    const char* const rest = std::strrchr(text.data(), ')');
    if (rest == nullptr) return ESRCH;
    std::istringstream fields(rest + 1);
    char state = 0;
    fields >> state >> process.parent >> process.group >> process.session;
    return fields ? 0 : ESRCH;
}

}  // namespace

bool can_list_descendants() {
    std::error_code error;
    return std::filesystem::read_symlink("/proc/self", error) == std::to_string(::getpid());
}

std::optional<std::vector<Descendant>> descendants_of(pid_t root) {
    const auto close = [](DIR* open) { ::closedir(open); };
    const std::unique_ptr<DIR, decltype(close)> directory(::opendir("/proc"), close);
    if (!directory) return std::nullopt;

    std::multimap<pid_t, Descendant> by_parent;
    while (const dirent* entry = ::readdir(directory.get())) {
        const auto pid = parse_decimal(entry->d_name);
        if (!pid) continue;
        Descendant process{.pid = static_cast<pid_t>(*pid)};
        const int error = read_stat(process);
        if (error == EMFILE || error == ENFILE || error == ENOMEM) return std::nullopt;
        if (error == 0) by_parent.emplace(process.parent, process);
    }

    std::vector<Descendant> found;
    const auto add_children = [&](pid_t parent) {
        while (auto child = by_parent.extract(parent))
            found.push_back(child.mapped());
    };
    add_children(root);
    for (std::size_t next = 0; next < found.size(); ++next)
        add_children(found[next].pid);
    return found;
}

void signal_groups(std::span<const Descendant> processes, int number) {
    std::set<pid_t> groups;
    for (const Descendant& process : processes) {
        // To kill(), 0 means the caller's group, and -1 means every process.
        if (process.group <= 1) continue;
        const bool is_new = groups.insert(process.group).second;
        if (is_new) ::kill(-process.group, number);
    }
}

}  // namespace outrider::cli
