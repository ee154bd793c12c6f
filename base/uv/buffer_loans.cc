#include "base/uv/buffer_loans.h"

#include <algorithm>

#include "base/uv/loop.h"
#include "base/uv/socket_option.h"

namespace outrider::uv {
namespace {

constexpr int kLentWindow = 2 << 20;

// A piece of this size shows that the sender is fast.
constexpr std::size_t kFastPiece = 256 * 1024;

// The timer may fire two milliseconds later than this (fine_timers.h).
constexpr Duration kPieceWait = std::chrono::milliseconds(1);

// After this many small pieces in a row, the sender counts as slow, and its bytes are passed on as they come.
constexpr unsigned kTimeoutsMax = 2;

}  // namespace

std::unique_ptr<InputLoan> InputLoan::take(Loop& loop, int fd) {
    // Depending on its overhead for each packet, the kernel needs up to twice the window.
    if (!loop.budget().may_lend(2 * std::size_t{kLentWindow}) || !unlock_buffers(fd)) return nullptr;

    // SO_RCVBUF cannot exceed net.core.rmem_max, which is 208 KiB on most hosts. SO_RCVLOWAT makes the kernel
    // grow an unlocked buffer and its window as far as tcp_rmem allows (tcp_set_rcvlowat() in Linux).
    set_option(fd, SOL_SOCKET, SO_RCVLOWAT, kLentWindow);
    set_option(fd, SOL_SOCKET, SO_RCVLOWAT, 1);
    lock_receive_buffer(fd);

    std::unique_ptr<InputLoan> loan(new InputLoan(loop, fd));
    loan->charge_.set(loop.budget(), static_cast<std::size_t>(get_option(fd, SOL_SOCKET, SO_RCVBUF)));
    return loan;
}

void InputLoan::on_taken(std::size_t bytes) {
    expected_ -= std::min<std::uint64_t>(expected_, bytes);
    if (expected_ == 0 || bytes >= kFastPiece) timeouts_ = 0;
    if (expected_ == 0 || timeouts_ >= kTimeoutsMax) {
        await(1);
        loop_.cancel(*this);
        return;
    }
    await(static_cast<int>(std::min<std::uint64_t>(expected_, SplicePipe::kTransferMax)));
    loop_.schedule(*this, kPieceWait);
}

void InputLoan::await(int bytes) {
    if (awaited_ == bytes) return;
    awaited_ = bytes;
    set_option(fd_, SOL_SOCKET, SO_RCVLOWAT, bytes);
}

void InputLoan::on_timeout(Instant) {
    ++timeouts_;
    await(1);
}

}  // namespace outrider::uv
