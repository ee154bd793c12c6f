// A TCP or Unix socket connection on a loop. It reads into the loop's shared buffer, writes by the end of the
// turn (base/uv/loop.h), and queues only what the kernel does not accept.
//
// Derive from this class. Create the object with new, and delete it in on_closed(), the only callback after
// close(). Callbacks arrive inside a Loop::Event.
//
// Invariants:
//   * data handed to on_read() is valid until on_read()'s event ends
//   * at most one read's worth of output is kept per stream when the producer pauses on on_blocked()
//   * on_blocked() and on_drained() alternate
//   * after secure() the owner still reads and writes plain text, but the byte counts refer to ciphertext
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>

#include <sys/socket.h>
#include <uv.h>

#include "base/result.h"
#include "base/tls/session.h"
#include "base/uv/loop.h"

namespace outrider::uv {

// A numeric address with a port, or the path of a Unix socket, as the kernel has it.
struct SocketAddress {
    sockaddr_storage storage{};
    // The address is "localhost": after a refusal, TcpStream::connect() tries the same port of ::1.
    bool is_localhost = false;

    // `ip` may also be "unix:/path"; the port is then ignored.
    static Result<SocketAddress> parse(const std::string& ip, std::uint16_t port);
    // Takes a literal address, or "localhost", which is 127.0.0.1 (config/text/syntax.h).
    static Result<SocketAddress> to_listen(const std::string& host, std::uint16_t port) {
        return parse(host == "localhost" ? "127.0.0.1" : host, port);
    }
    // Takes the same hosts, and sets is_localhost.
    static Result<SocketAddress> to_connect(const std::string& host, std::uint16_t port);
    bool is_unix() const { return storage.ss_family == AF_UNIX; }
    std::string path() const;  // of a Unix socket
    std::string ip() const;    // no brackets; or "unix:"
    std::uint16_t port() const;
    std::string text() const;  // "ip:port", "[ip6]:port", "unix:/path"
    const sockaddr* raw() const { return reinterpret_cast<const sockaddr*>(&storage); }
    socklen_t size() const;
};

class TcpStream {
  public:
    class Secure;  // secure_stream.h

    explicit TcpStream(Loop& loop);
    TcpStream(const TcpStream&) = delete;
    TcpStream& operator=(const TcpStream&) = delete;

    Loop& loop() { return loop_; }

    // Takes over a connected, non-blocking socket. On failure the socket is closed.
    Result<void> adopt(int fd);
    // 0: on_connected() or on_error() follows. Otherwise libuv's number of the error, and neither follows.
    int connect(const SocketAddress& to);
    // Takes the socket and its TLS state from a stream with no queued output, and closes that stream
    // unnoticed by the peer. On failure the caller closes both. The caller must start reading again.
    Result<void> take_over(TcpStream& from);

    // Call this right after adopt() or connect(); Mode::kOff changes nothing. After the handshake a client
    // gets on_connected(), and a server on_secured(). Output waits until then. A failure arrives as
    // on_error(). The owner enforces the handshake timeout.
    void secure(const tls::Options& options);
    // Null in plain text, and until the handshake has ended.
    const tls::Session* tls_session() const { return tls_ ? open_session() : nullptr; }
    bool secured() const { return tls_session() != nullptr; }
    tls::Protocol protocol() const { return secured() ? tls_session()->protocol() : tls::Protocol::kNone; }
    // Empty unless the peer's certificate names one (base/tls/caller.h).
    std::string_view caller() const { return secured() ? tls_session()->caller() : std::string_view(); }
    bool peer_expired() const {
        return secured() && loop_.wall().unix_micros >= tls_session()->peer_expiry().unix_micros;
    }
    // After FailureKind::kPlainText the owner may respond in plain text, but gets no input.
    tls::Failure tls_failure() const;
    // The peer refused the handshake and read nothing. A TLS 1.3 client learns that after on_connected().
    bool tls_refused() const { return tls_failure().kind == tls::FailureKind::kAlert; }
    // For on_eof(): no close_notify arrived, so an attacker on the network may have forged the FIN.
    bool eof_unauthenticated() const { return secured() && !tls_session()->peer_closed(); }

    void start_reading();
    void stop_reading();
    bool reading() const { return reading_; }

    // `data` must stay as it is until the current event ends (it lies in the read buffer, or is static).
    void write_stable(std::string_view data);
    void write_copy(std::string_view data);
    // Room for `size` bytes of text that the caller fills now; commit() says how many it used.
    char* reserve(std::size_t size);
    void commit(std::size_t size);

    // Lets small output wait in the loop's outbox until the turn's end (base/uv/loop.h). The output counts as
    // written, but blocked() and write errors show only when it is sent. Output with a deadline never waits.
    void defer_small_writes() { defers_ = true; }
    static constexpr std::size_t kDeferredMax = 8 * 1024;

    // Output of this turn of the loop is not sent at or after `deadline` (CLOCK_BOOTTIME): the stream fails
    // with a write error instead. The clock is read right before the system call, because the process may be
    // paused at any moment. The earliest deadline of a turn counts.
    void send_before(Instant deadline);

    // kLargeRead is only for a sink that accepts at least half of it at once, because the rest must be
    // queued.
    static constexpr std::size_t kRead = 64 * 1024;
    static constexpr std::size_t kLargeRead = Loop::kReadBuffer;
    // Returns how much a source may read for this sink now. It is a system call, so use it only for large
    // bodies.
    std::size_t read_limit_for_sink() const;

    // Returns the bytes received and not yet read (a system call). With TLS it counts only the plain text
    // that arrived with the handshake.
    std::size_t unread() const;
    // Returns true if the connection is broken or, with `fin_counts`, the peer has sent FIN. A stream that is
    // not reading learns of neither otherwise. This is a system call.
    bool peer_gone(bool fin_counts) const;

    // Bytes kept because the kernel did not take them.
    std::size_t queued() const { return queued_; }
    bool blocked() const { return queued_ != 0; }
    // Returns how many kept bytes the kernel has not taken yet. Makes no system call.
    std::size_t kept() const {
        return uv_stream_get_write_queue_size(reinterpret_cast<const uv_stream_t*>(&tcp_));
    }
    // Returns true if a FIN, a reset or unsolicited bytes are waiting on a connection that should be idle.
    // This is a system call. The output of this turn is not deferred, because the result soon gets stale.
    bool end_arrived();

    // Returns the unacknowledged bytes, in our queue and in the kernel. This system call is not for every
    // exchange.
    std::size_t unsent() const;
    std::uint64_t bytes_written() const { return bytes_written_; }

    // Enables TCP keepalive after a minute of silence, to detect a vanished peer. Use it for connections that
    // may be idle for long.
    void keep_alive();
    // Call this after connect(), instead of keep_alive(). If the peer's machine vanishes while the stream
    // reads, on_error(kPeerVanished) follows (peer_silence.h). Loopback and Unix sockets need no watch, and
    // get none.
    void watch_peer(const SocketAddress& peer);
    static constexpr int kPeerVanished = UV_EHOSTDOWN;

    // Sends what is batched and queued, then FIN. Reading goes on.
    void shutdown_write();

    // Closes the stream: nothing more is sent, and on_closed() follows. `reset` sends RST instead of FIN, so
    // the peer cannot mistake a truncated body for a complete one.
    void close(bool reset = false);
    bool closing() const { return closing_; }

    int fd() const;
    SocketAddress peer() const;
    SocketAddress local() const;

  protected:
    virtual ~TcpStream();

    virtual void on_connected() {}
    virtual void on_secured() {}
    // The peer's certificate, or a client's own, is about to expire. Accept no new work, and close when idle.
    virtual void on_peer_expiring() {}
    virtual void on_read(std::string_view data) = 0;
    virtual void on_eof() = 0;                                         // the peer sent FIN
    virtual void on_error(int uv_error) = 0;                           // the owner must call close()
    virtual void on_write_error(int os_error) { on_error(os_error); }  // writing failed; reading may continue
    virtual void on_blocked() {}                                       // output is queued: stop producing
    virtual void on_drained() {}                                       // everything kept has left
    virtual void on_closed() = 0;                                      // last call; delete this
    // Limits the next read (at most Loop::kReadBuffer) after reads that were full or nearly full.
    virtual std::size_t large_read_limit() { return kRead; }

  private:
    friend class Loop;
    struct QueuedWrite;
    struct Fallback;
    class PeerWatch;

    void init_handle();
    int dial(const SocketAddress& to);
    void on_dialled(int status);
    void dial_fallback();
    int notify_connected();
    void socket_connected();
    void poll_input(bool on);
    void notify_end(int error);
    const tls::Session* open_session() const;
    void push_piece(const char* data, std::size_t size);
    void claim_batch();
    void send_batch(std::span<uv_buf_t> pieces, std::size_t bytes);
    void send_to_socket(std::span<uv_buf_t> pieces, std::size_t bytes);
    void defer(std::span<uv_buf_t> pieces, std::size_t bytes);
    void stop_deferring();
    void send_now(std::span<uv_buf_t> pieces, std::size_t bytes);
    void keep(std::span<uv_buf_t> pieces, std::size_t skip, std::size_t bytes);
    void set_queued(std::size_t bytes);
    void deliver_notices();
    void finish_shutdown();
    static void read_done(uv_stream_t* stream, ssize_t size, const uv_buf_t* buffer);

    Loop& loop_;
    uv_tcp_t tcp_{};
    std::unique_ptr<Secure> tls_;         // null without secure()
    std::unique_ptr<Fallback> fallback_;  // while connecting to localhost
    std::unique_ptr<Timer> peer_watch_;   // see watch_peer()
    std::size_t queued_ = 0;
    std::uint64_t bytes_written_ = 0;
    Instant deadline_ = Instant::max();  // see send_before()
    std::uint64_t deadline_turn_ = 0;
    int write_error_ = 0;
    std::uint16_t deferred_ = 0;  // bytes in the outbox
    bool defers_ = false;
    bool open_ = false;
    bool dialled_ = false;
    bool reading_ = false;
    bool closing_ = false;
    bool shutdown_wanted_ = false;
    bool blocked_notified_ = false;
    bool drained_pending_ = false;
    bool notify_pending_ = false;
    bool write_error_notified_ = false;
    // The stream carries large bodies: one read was full, and no read since was small.
    bool large_ = false;
};

}  // namespace outrider::uv
