#include "base/uv/splice_pipe.h"

#include <algorithm>
#include <cerrno>
#include <utility>

#include <fcntl.h>
#include <unistd.h>

namespace outrider::uv {

void SplicePipe::open(int wanted_bytes) {
    constexpr int kUsefulBytesMin = 64 * 1024;

    int ends[2];
    if (::pipe2(ends, O_NONBLOCK | O_CLOEXEC) != 0) return;
    read_end_ = ends[0];
    write_end_ = ends[1];
    ::fcntl(write_end_, F_SETPIPE_SZ, wanted_bytes);
    if (::fcntl(write_end_, F_GETPIPE_SZ) < kUsefulBytesMin) close();
}

void SplicePipe::enlarge() {
    ::fcntl(write_end_, F_SETPIPE_SZ, kTransferMax);
}

void SplicePipe::close() {
    if (!is_open()) return;
    ::close(std::exchange(read_end_, -1));
    ::close(std::exchange(write_end_, -1));
}

SplicePipe::Transfer SplicePipe::transfer(int source, int sink, std::size_t bytes) {
    const ssize_t taken = ::splice(source, nullptr, write_end_, nullptr, bytes, SPLICE_F_NONBLOCK);
    if (taken <= 0) return {};
    Transfer result{.taken = static_cast<std::size_t>(taken)};

    const ssize_t sent = ::splice(read_end_, nullptr, sink, nullptr, result.taken, SPLICE_F_NONBLOCK);
    if (sent < 0 && errno != EAGAIN && errno != EINTR) result.error = -errno;
    const ssize_t left = taken - std::max<ssize_t>(sent, 0);
    if (left == 0) return result;

    // Empty the pipe even if the sink has failed.
    result.unsent.resize(static_cast<std::size_t>(left));
    if (::read(read_end_, result.unsent.data(), result.unsent.size()) != left) {
        close();
        result.error = -EIO;
    }
    if (result.error != 0) result.unsent.clear();
    return result;
}

}  // namespace outrider::uv
