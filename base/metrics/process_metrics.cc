#include "base/metrics/process_metrics.h"

#include <array>
#include <limits>
#include <string>

#include <dirent.h>
#include <fcntl.h>
#include <sys/resource.h>
#include <unistd.h>

#include "base/bytes.h"
#include "base/expect.h"
#include "base/log.h"

namespace outrider {
namespace {

// Reads up to 64 KiB of a file in /proc. Such files do not report their size, but the ones used here are
// short. Each call reads from offset 0, and so gets current values.
std::string read_small_file(int fd) {
    std::string text(64 * 1024, '\0');
    std::size_t used = 0;
    while (used < text.size()) {
        const ssize_t n = ::pread(fd, text.data() + used, text.size() - used, static_cast<off_t>(used));
        if (n <= 0) break;
        used += static_cast<std::size_t>(n);
    }
    text.resize(used);
    return text;
}

int open_file(const char* path) {
    return ::open(path, O_RDONLY | O_CLOEXEC);
}

struct ProcFiles {
    ProcFiles() = default;
    ~ProcFiles() {
        if (stat >= 0) ::close(stat);
        if (fds != nullptr) ::closedir(fds);
    }
    ProcFiles(const ProcFiles&) = delete;
    ProcFiles& operator=(const ProcFiles&) = delete;

    const int stat = open_file("/proc/self/stat");
    DIR* const fds = ::opendir("/proc/self/fd");
};

double count_entries(DIR* dir) {
    ::rewinddir(dir);
    double count = 0;
    while (const dirent* entry = ::readdir(dir)) {
        if (entry->d_name[0] != '.') count += 1;
    }
    return count;
}

// Returns the boot time in Unix seconds. It is constant, so it is read once.
std::optional<std::uint64_t> boot_time() {
    static const std::optional<std::uint64_t> kBoot = []() -> std::optional<std::uint64_t> {
        const int fd = open_file("/proc/stat");
        const std::string text = read_small_file(fd);
        if (fd >= 0) ::close(fd);
        constexpr std::string_view kKey = "\nbtime ";
        const std::size_t at = text.find(kKey);
        if (at == std::string::npos) return std::nullopt;
        std::string_view value = std::string_view(text).substr(at + kKey.size());
        return parse_decimal(value.substr(0, value.find('\n')));
    }();
    return kBoot;
}

}  // namespace

std::optional<ProcStat> parse_proc_stat(std::string_view text) {
    // Field 2 is the command's name in parentheses. The name itself may contain spaces and parentheses.
    const std::size_t close = text.rfind(')');
    if (close == std::string_view::npos) return std::nullopt;
    text.remove_prefix(close + 1);

    // The text after the name begins with field 3, the state.
    std::array<std::uint64_t, 25> fields{};
    for (std::size_t number = 3; number < fields.size(); ++number) {
        const std::size_t start = text.find_first_not_of(' ');
        if (start == std::string_view::npos) return std::nullopt;
        text.remove_prefix(start);
        const std::size_t space = text.find_first_of(" \n");
        fields[number] = parse_decimal(text.substr(0, space)).value_or(0);
        text.remove_prefix(space == std::string_view::npos ? text.size() : space);
    }

    // The indexes are the field numbers of proc(5).
    return ProcStat{.cpu_ticks = fields[14] + fields[15],
                    .threads = fields[20],
                    .start_ticks = fields[22],
                    .virtual_bytes = fields[23],
                    .resident_pages = fields[24]};
}

namespace {

void collect(const ProcFiles& files, Samples& samples) {
    samples.counter("log_dropped_total", "Log lines that were dropped because stderr did not accept them.",
                    static_cast<double>(dropped_log_lines()));
    samples.counter("invariant_failures_total", "Requests that failed because of a bug in Outrider.",
                    static_cast<double>(expect_failures()));

    if (const auto stat = parse_proc_stat(read_small_file(files.stat))) {
        const auto ticks = static_cast<double>(::sysconf(_SC_CLK_TCK));
        samples.counter("process_cpu_seconds_total", "User and system CPU time spent in seconds.",
                        static_cast<double>(stat->cpu_ticks) / ticks);
        samples.gauge(
            "process_resident_memory_bytes", "Resident memory size in bytes.",
            static_cast<double>(stat->resident_pages) * static_cast<double>(::sysconf(_SC_PAGESIZE)));
        samples.gauge("process_virtual_memory_bytes", "Virtual memory size in bytes.",
                      static_cast<double>(stat->virtual_bytes));
        samples.gauge("process_threads", "Threads of the process.", static_cast<double>(stat->threads));
        if (const auto boot = boot_time()) {
            samples.gauge("process_start_time_seconds",
                          "Start time of the process since the epoch in seconds.",
                          static_cast<double>(*boot) + static_cast<double>(stat->start_ticks) / ticks);
        }
    }

    if (files.fds != nullptr)
        samples.gauge("process_open_fds", "Open file descriptors.", count_entries(files.fds));
    rlimit limit{};
    if (::getrlimit(RLIMIT_NOFILE, &limit) == 0) {
        const double max = limit.rlim_cur == RLIM_INFINITY ? std::numeric_limits<double>::infinity()
                                                           : static_cast<double>(limit.rlim_cur);
        samples.gauge("process_max_fds", "Maximum number of open file descriptors.", max);
    }
}

}  // namespace

std::function<void(Samples&)> process_metrics() {
    // Cache the boot time now, because the process may be out of file descriptors by the first scrape.
    (void)boot_time();
    return [files = std::make_shared<ProcFiles>()](Samples& samples) { collect(*files, samples); };
}

}  // namespace outrider
