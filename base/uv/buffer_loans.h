// Lends large receive buffers to a few transfers of large bodies. Through the usual buffers, such a body
// moves in pieces of about 100 KB, and each piece costs a wake-up and several system calls.
//
// A loan only allows the kernel to hold more. What it actually holds is measured and counted as for any other
// socket. Budget::may_lend() limits the sum of all loans.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>

#include "base/budget.h"
#include "base/timer_wheel.h"

namespace outrider::uv {

class Loop;

// A large receive buffer. The socket keeps it after the body, because the peer has been offered the window,
// and a buffer that shrinks drops packets.
//
// While a body arrives fast, the socket wakes the loop only for large pieces (SO_RCVLOWAT). A piece that
// stays small is delivered by the inherited timer, at most 3 ms late.
class InputLoan final : private Timer {
  public:
    // The socket must have a buffer of a fixed size. Returns null if the budget or the kernel refuses.
    static std::unique_ptr<InputLoan> take(Loop& loop, int fd);

    ~InputLoan() override { await(1); }

    // Says that the current body has exactly this many more bytes.
    void expect(std::uint64_t bytes) { expected_ = bytes; }

    // Call this whenever input has left the socket.
    void on_taken(std::size_t bytes);

    // Returns true if the socket stays silent until a large piece has arrived.
    bool gathers() const { return awaited_ > 1; }

  private:
    InputLoan(Loop& loop, int fd) : loop_(loop), fd_(fd) {}
    void await(int bytes);
    void on_timeout(Instant now) override;

    Loop& loop_;
    const int fd_;
    LoanCharge charge_;
    std::uint64_t expected_ = 0;
    int awaited_ = 1;

    // Counts the pieces in a row that stayed small.
    unsigned timeouts_ = 0;
};

}  // namespace outrider::uv
