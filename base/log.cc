#include "base/log.h"

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <chrono>
#include <climits>
#include <condition_variable>
#include <csignal>
#include <cstdlib>
#include <mutex>
#include <thread>

#include <poll.h>
#include <spdlog/sinks/base_sink.h>
#include <spdlog/spdlog.h>
#include <unistd.h>

#include "base/debug_log.h"
#include "base/printable.h"

namespace outrider {

namespace {

constexpr std::size_t kQueuedBytesMax = 256 * 1024;  // bytes queued for stderr
constexpr std::chrono::seconds kFlushTimeout{2};

// Hands lines to a writer thread, so that logging never blocks on the reader of stderr.
class StderrSink final : public spdlog::sinks::base_sink<std::mutex> {
  public:
    // The writer thread runs this loop forever.
    void run() {
        std::string lines;
        std::unique_lock lock(mutex_);
        for (;;) {
            written_.notify_all();
            wake_.wait(lock, [this] { return !queued_.empty(); });
            lines.swap(queued_);
            writing_ = true;
            lock.unlock();
            write_out(lines);
            std::string().swap(lines);  // frees the buffer
            lock.lock();
            writing_ = false;
        }
    }

    void wait_until_written() {
        std::unique_lock lock(mutex_);
        written_.wait_for(lock, kFlushTimeout, [this] { return queued_.empty() && !writing_; });
    }

    std::uint64_t dropped() const { return dropped_.load(std::memory_order_relaxed); }

  private:
    void sink_it_(const spdlog::details::log_msg& message) override {
        spdlog::memory_buf_t line;
        formatter_->format(message, line);
        if (queued_.size() + line.size() > kQueuedBytesMax) {
            dropped_.fetch_add(1, std::memory_order_relaxed);
            return;
        }
        queued_.append(line.data(), line.size());
        wake_.notify_one();
    }
    void flush_() override {}

    void write_out(std::string_view lines) {
        while (!lines.empty()) {
            const ssize_t n = write_lines_if_ready(STDERR_FILENO, lines);
            if (n > 0) {
                lines.remove_prefix(static_cast<std::size_t>(n));
            } else if (n < 0 && errno == EAGAIN) {
                pollfd poll{STDERR_FILENO, POLLOUT, 0};
                ::poll(&poll, 1, -1);
            } else if (n == 0 || errno != EINTR) {
                const auto lost = std::count(lines.begin(), lines.end(), '\n');
                dropped_.fetch_add(static_cast<std::uint64_t>(lost), std::memory_order_relaxed);
                return;
            }
        }
    }

    std::condition_variable wake_;
    std::condition_variable written_;
    std::string queued_;
    bool writing_ = false;
    std::atomic<std::uint64_t> dropped_{0};
};

// The sink is never destroyed: its thread may still be blocked on stderr when the process exits.
std::shared_ptr<StderrSink>* stderr_sink = nullptr;

}  // namespace

Result<void> set_log_level(const std::string& level) {
    const auto parsed = spdlog::level::from_str(level == "warning" ? "warn" : level);
    if (parsed == spdlog::level::off && level != "off") {
        return Error{"unknown log level '" + level + "' (one of trace, debug, info, warning, error, off)"};
    }
    spdlog::set_level(parsed);
    debug_log_flag = parsed <= spdlog::level::debug;
    return {};
}

std::string log_level() {
    const auto name = spdlog::level::to_string_view(spdlog::get_level());
    return {name.data(), name.size()};
}

void write_log(LogLevel level, fmt::string_view format, fmt::format_args args) {
    constexpr spdlog::level::level_enum kLevels[] = {spdlog::level::debug, spdlog::level::info,
                                                     spdlog::level::warn, spdlog::level::err};
    const auto spdlog_level = kLevels[static_cast<std::size_t>(level)];
    if (!spdlog::should_log(spdlog_level)) return;
    // A message may quote a peer, which must not be able to forge a line or to control a terminal.
    spdlog::log(spdlog_level, "{}", printable_text(fmt::vformat(format, args)));
}

void init_log() {
    stderr_sink = new std::shared_ptr<StderrSink>(std::make_shared<StderrSink>());
    auto logger = std::make_shared<spdlog::logger>("outrider", *stderr_sink);
    // The time stamp is in UTC and has milliseconds, like that of the access log.
    logger->set_pattern("%Y-%m-%dT%H:%M:%S.%eZ %l %v", spdlog::pattern_time_type::utc);
    spdlog::set_default_logger(std::move(logger));

    // Start the writer thread with all signals blocked, because the main loop handles them. A closed pipe
    // then makes write(2) fail instead of ending the process with SIGPIPE.
    sigset_t all;
    sigset_t before;
    sigfillset(&all);
    ::pthread_sigmask(SIG_SETMASK, &all, &before);
    std::thread([] { (*stderr_sink)->run(); }).detach();
    ::pthread_sigmask(SIG_SETMASK, &before, nullptr);

    std::atexit(flush_log);
}

void flush_log() {
    if (stderr_sink != nullptr) (*stderr_sink)->wait_until_written();
}

std::uint64_t dropped_log_lines() {
    return stderr_sink != nullptr ? (*stderr_sink)->dropped() : 0;
}

ssize_t write_lines_if_ready(int fd, std::string_view bytes) {
    if (bytes.size() > PIPE_BUF) {
        const std::size_t end = bytes.rfind('\n', PIPE_BUF - 1);
        bytes = bytes.substr(0, end == std::string_view::npos ? PIPE_BUF : end + 1);
    }

    // A writable pipe accepts PIPE_BUF bytes without blocking (pipe(7)), unless another thread writes first.
    static std::mutex write_mutex;
    const std::lock_guard lock(write_mutex);
    pollfd poll{fd, POLLOUT, 0};
    const int ready = ::poll(&poll, 1, 0);
    if (ready > 0) return ::write(fd, bytes.data(), bytes.size());
    if (ready == 0) errno = EAGAIN;
    return -1;
}

}  // namespace outrider
