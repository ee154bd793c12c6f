// The pipe through which a loop moves bytes from one socket to another without copying them (splice(2)).
//
// All connections of the loop share the pipe. Bytes that stayed in it would reach the next connection, so the
// only operation is a whole transfer. The process must ignore SIGPIPE.
//
// Invariant: between two calls, the pipe is empty or closed.
#pragma once

#include <cstddef>
#include <string>

namespace outrider::uv {

class SplicePipe {
  public:
    SplicePipe() = default;
    SplicePipe(const SplicePipe&) = delete;
    SplicePipe& operator=(const SplicePipe&) = delete;
    ~SplicePipe() { close(); }

    // A pipe has one slot for each page of its size, and a packet from the network takes a whole slot.
    static constexpr int kWantedBytes = 256 * 1024;

    // Takes two file descriptors. The pipe stays closed if the kernel grants less than 64 KiB, as it does for
    // a user above fs.pipe-user-pages-soft. Copying is cheaper than so many small transfers.
    void open(int wanted_bytes = kWantedBytes);
    bool is_open() const { return read_end_ >= 0; }

    // Lets one transfer move up to kTransferMax, if the kernel grants that. A pipe starts smaller, because
    // all processes of a user share fs.pipe-user-pages-soft, which allows only 64 pipes of this size.
    void enlarge();
    static constexpr int kTransferMax = 1 << 20;

    struct Transfer {
        // This many bytes have left the source. With 0, a read() of the source says why.
        std::size_t taken = 0;

        // The sink has not accepted this last part of the taken bytes.
        std::string unsent{};

        // The sink has failed with this libuv error, and has missed some of the taken bytes.
        int error = 0;
    };

    // Moves up to `bytes` between two non-blocking sockets. Input must be waiting in `source`, because the
    // call would otherwise consume that socket's error.
    Transfer transfer(int source, int sink, std::size_t bytes);

  private:
    void close();

    int read_end_ = -1;
    int write_end_ = -1;
};

}  // namespace outrider::uv
