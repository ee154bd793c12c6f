#include "proxy/telemetry/access_log_writer.h"

#include <algorithm>
#include <cerrno>
#include <climits>
#include <csignal>
#include <cstring>
#include <utility>

#include <fcntl.h>
#include <poll.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/bytes.h"
#include "base/check.h"
#include "base/log.h"

namespace outrider::proxy {
namespace {

using std::chrono_literals::operator""min;
using std::chrono_literals::operator""ms;

constexpr Duration kReportInterval = 1min;
// A writer that is blocked on its reader notices stop() within this time.
constexpr Duration kPollSlice = 50ms;
static_assert(kAccessLineMax <= PIPE_BUF);

Result<int> open_target(const AccessLogWriter::Options& options) {
    if (options.target == "stdout") return options.stdout_fd;
    const std::string what = "cannot open the access log " + options.target;
    // Without O_NONBLOCK, opening a FIFO would block the main loop until the FIFO has a reader.
    const int fd = ::open(options.target.c_str(),
                          O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC | O_NOCTTY | O_NONBLOCK, 0640);
    if (fd < 0 && errno == ENXIO) return Error{what + ": the FIFO has no reader (start the reader first)"};
    if (fd < 0) return errno_error(what, errno);
    // Restore blocking mode, because other processes may share the open file. The writer thread handles slow
    // readers itself.
    const int flags = ::fcntl(fd, F_GETFL);
    if (flags < 0 || ::fcntl(fd, F_SETFL, flags & ~O_NONBLOCK) != 0) {
        const int error = errno;
        ::close(fd);
        return errno_error(what, error);
    }
    return fd;
}

std::size_t queue_bound(const AccessLogWriter::Options& options) {
    if (options.queue_buffers_max != 0) return options.queue_buffers_max;
    return std::max<std::size_t>(16, 4 * std::size_t{options.workers});
}

// Other processes may write to the same pipe, socket or terminal, so each write must contain whole lines, or
// the output could interleave.
bool needs_whole_lines(int fd) {
    struct stat info{};
    if (::fstat(fd, &info) != 0) return false;
    return S_ISFIFO(info.st_mode) || S_ISSOCK(info.st_mode) || ::isatty(fd) == 1;
}

}  // namespace

void AccessLogWriter::Worker::append(const AccessEntry& entry, Instant now) {
    if (buffer_.used + kAccessLineMax > writer_.options_.buffer_bytes) [[unlikely]]
        flush(now);
    if (buffer_.lines == 0) since_ = now;
    char* const at = buffer_.bytes.get() + buffer_.used;
    const std::size_t room = writer_.options_.buffer_bytes - buffer_.used;
    buffer_.used += writer_.options_.format == config::AccessFormat::kJson ? format_json(entry, at, room)
                                                                           : format_text(entry, at, room);
    ++buffer_.lines;
    flush_if_due(now);
}

void AccessLogWriter::Worker::flush(Instant now) {
    if (buffer_.lines == 0) return;
    buffer_.at = now;
    if (writer_.exchange(buffer_, /*even_when_full=*/false)) return;
    dropped_.add(buffer_.lines);
    buffer_.used = 0;
    buffer_.lines = 0;
}

Result<std::unique_ptr<AccessLogWriter>> AccessLogWriter::open(Options options) {
    require(options.workers > 0, "an access log needs at least one worker");
    require(options.buffer_bytes >= 2 * kAccessLineMax, "a buffer must hold two lines");
    options.queue_buffers_max = queue_bound(options);
    const Result<int> fd = open_target(options);
    if (!fd) return fd.error();
    std::unique_ptr<AccessLogWriter> writer(new AccessLogWriter(std::move(options), *fd));
    writer->start();
    return writer;
}

AccessLogWriter::AccessLogWriter(Options options, int fd) : options_(std::move(options)) {
    queue_.reserve(options_.queue_buffers_max + options_.workers);
    recycled_.reserve(options_.queue_buffers_max + options_.workers);
    for (unsigned i = 0; i < options_.workers; ++i) {
        workers_.push_back(std::make_unique<Worker>(*this, new_buffer()));
    }
    adopt(fd);
}

AccessLogWriter::~AccessLogWriter() {
    stop();
    if (reopened_fd_ >= 0) ::close(reopened_fd_);
    if (fd_ != options_.stdout_fd) ::close(fd_);
}

// Signals are handled by the main loop, so the writer thread blocks them all. Its writes then fail with EPIPE
// or EFBIG instead of raising a signal.
void AccessLogWriter::start() {
    sigset_t all;
    sigset_t before;
    sigfillset(&all);
    ::pthread_sigmask(SIG_SETMASK, &all, &before);
    thread_ = std::thread([this] { run(); });
    ::pthread_sigmask(SIG_SETMASK, &before, nullptr);
}

AccessLogWriter::Buffer AccessLogWriter::new_buffer() const {
    Buffer buffer;
    // The buffer is not zeroed, so no page is touched before a line needs it.
    buffer.bytes.reset(new char[options_.buffer_bytes]);
    return buffer;
}

// Queues `full`, and replaces it with an empty buffer. If the queue is full, it changes nothing and returns
// false.
bool AccessLogWriter::exchange(Buffer& full, bool even_when_full) {
    {
        const std::lock_guard lock(mutex_);
        // The limit also counts the buffers that the writer thread has taken from the queue but not finished
        // writing.
        if (handed_over_ - finished_ >= options_.queue_buffers_max && !even_when_full) return false;
        Buffer empty;
        if (recycled_.empty()) {
            empty = new_buffer();
        } else {
            empty = std::move(recycled_.back());
            recycled_.pop_back();
        }
        queue_.push_back(std::move(full));
        full = std::move(empty);
        ++handed_over_;
    }
    wake_.notify_one();
    return true;
}

Result<void> AccessLogWriter::reopen() {
    if (options_.target == "stdout") return {};
    const Result<int> fd = open_target(options_);
    if (!fd) return fd.error();
    {
        const std::lock_guard lock(mutex_);
        if (reopened_fd_ >= 0) ::close(reopened_fd_);
        reopened_fd_ = *fd;
    }
    wake_.notify_one();
    return {};
}

void AccessLogWriter::stop() {
    if (!thread_.joinable()) return;
    for (const auto& worker : workers_) {
        if (worker->buffer_.lines == 0) continue;
        worker->buffer_.at = worker->since_;
        exchange(worker->buffer_, /*even_when_full=*/true);
    }
    {
        const std::lock_guard lock(mutex_);
        stopping_ = true;
    }
    wake_.notify_one();
    thread_.join();
    if (unreported_ != 0) log_warning("access log: {} dropped", count_of(unreported_, "line"));
}

void AccessLogWriter::sync() {
    std::unique_lock lock(mutex_);
    const std::uint64_t target = handed_over_;
    idle_.wait(lock, [&] { return finished_ >= target && reopened_fd_ < 0; });
}

std::uint64_t AccessLogWriter::dropped_lines() const {
    std::uint64_t lines = lost_.load(std::memory_order_relaxed);
    for (const auto& worker : workers_)
        lines += worker->dropped_.value();
    return lines;
}

// Runs the writer thread. It switches to a reopened file before it writes the queued buffers, because the
// rotated file is about to be compressed.
void AccessLogWriter::run() {
    std::vector<Buffer> taken;
    taken.reserve(queue_.capacity());
    std::unique_lock lock(mutex_);
    for (;;) {
        wake_.wait(lock, [&] { return !queue_.empty() || reopened_fd_ >= 0 || stopping_; });
        if (queue_.empty() && reopened_fd_ < 0) return;
        if (reopened_fd_ >= 0) adopt(std::exchange(reopened_fd_, -1));
        taken.swap(queue_);
        for (Buffer& buffer : taken) {
            lock.unlock();
            write_out(buffer);
            lock.lock();
            recycled_.push_back(std::move(buffer));
            ++finished_;
            if (reopened_fd_ >= 0) adopt(std::exchange(reopened_fd_, -1));
        }
        taken.clear();
        idle_.notify_all();
    }
}

void AccessLogWriter::adopt(int fd) {
    if (fd_ >= 0 && fd_ != options_.stdout_fd) ::close(fd_);
    fd_ = fd;
    line_wise_ = needs_whole_lines(fd);
    torn_ = false;
}

void AccessLogWriter::write_out(Buffer& buffer) {
    const std::string_view bytes(buffer.bytes.get(), buffer.used);
    std::size_t done = 0;
    int error = 0;
    std::size_t ended = 0;
    if (torn_ && !write_all("\n", ended)) {
        error = errno;
    } else {
        torn_ = false;
        if (!write_all(bytes, done)) error = errno;
        if (done > 0) torn_ = bytes[done - 1] != '\n';
    }
    // Lines are counted only after an error: scanning every byte would cost more than writing the lines did.
    if (error != 0) {
        const auto written = std::ranges::count(bytes.substr(0, done), '\n');
        const std::uint64_t lost = buffer.lines - static_cast<std::uint64_t>(written);
        lost_.fetch_add(lost, std::memory_order_relaxed);
        report(error, lost, buffer.at);
    }
    buffer.used = 0;
    buffer.lines = 0;
}

// On failure, returns false with errno set; `done` then counts the bytes that were written.
bool AccessLogWriter::write_all(std::string_view bytes, std::size_t& done) {
    while (done < bytes.size()) {
        const std::string_view next = bytes.substr(done);
        const ssize_t n =
            line_wise_ ? write_lines_if_ready(fd_, next) : ::write(fd_, next.data(), next.size());
        if (n > 0) {
            done += static_cast<std::size_t>(n);
        } else if (n == 0) {
            errno = EIO;
            return false;
        } else if (errno == EAGAIN || errno == EWOULDBLOCK) {
            if (!wait_writable()) return false;
        } else if (errno != EINTR) {
            return false;
        }
    }
    return true;
}

// Waits indefinitely for a slow reader, but only for stop_timeout after stop(). This thread has no clock, so
// it measures time by counting poll intervals.
bool AccessLogWriter::wait_writable() {
    Duration waited{0};
    for (;;) {
        pollfd poll{.fd = fd_, .events = POLLOUT, .revents = 0};
        const int n = ::poll(&poll, 1, static_cast<int>(millis_of(kPollSlice)));
        if (n > 0) return true;  // the write reports any error
        if (n < 0 && errno != EINTR) return false;
        if (!stopping_.load(std::memory_order_relaxed)) continue;
        waited += kPollSlice;
        if (stop_timed_out_ || waited >= options_.stop_timeout) {
            stop_timed_out_ = true;  // later buffers do not wait
            errno = ETIMEDOUT;
            return false;
        }
    }
}

void AccessLogWriter::report(int error, std::uint64_t lines, Instant now) {
    unreported_ += lines;
    if (reported_ && now - last_report_ < kReportInterval) return;
    log_error("access log: {} dropped: cannot write to {}: {}", count_of(unreported_, "line"),
              options_.target, std::strerror(error));
    reported_ = true;
    last_report_ = now;
    unreported_ = 0;
}

}  // namespace outrider::proxy
