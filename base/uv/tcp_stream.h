// A TCP or Unix socket connection on a loop. It reads into the loop's shared buffer, writes by the end of the
// turn (base/uv/loop.h), and queues only what the kernel does not accept.
//
// The "owner" is the class that derives from TcpStream. Create the object with new, and delete it in
// on_closed(), the only callback after close(). Callbacks arrive inside a Loop::Event. Errors of type int are
// libuv's, which are negative.
//
// Invariants:
//   * data handed to on_read() is valid until on_read()'s event ends
//   * if the producer pauses at on_blocked(), a stream queues at most the output of one read
//   * on_blocked() and on_drained() alternate
//   * an accepted socket is read more than once in a turn only within its share (base/uv/fair_share.h)
//   * queued writes and the kernel's buffers count in the loop's budget, until close()
//   * spliced bytes are ordered, counted and queued like written ones
//   * after secure() the owner still reads and writes plain text, but the byte counts refer to ciphertext
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include <sys/socket.h>
#include <uv.h>

#include "base/member_timer.h"
#include "base/result.h"
#include "base/tls/session.h"
#include "base/uv/buffer_loans.h"
#include "base/uv/loop.h"
#include "base/uv/socket_address.h"

namespace outrider::uv {

class TcpStream {
  public:
    class Secure;  // secure_stream.h

    explicit TcpStream(Loop& loop);
    TcpStream(const TcpStream&) = delete;
    TcpStream& operator=(const TcpStream&) = delete;

    Loop& loop() { return loop_; }

    // Takes over a connected, non-blocking socket. On failure the socket is closed.
    Result<void> adopt(int fd);

    // Keeps the kernel from growing the receive buffer, if the TCP handshake shows that the peer is near.
    // Call this at most once, right after adopt(). connect() does the same by itself.
    //
    // A connection that began with a narrow window (Acceptor::set_narrow_windows()) keeps it until it needs
    // a wide one, and Loop::limit_wide_windows() allows that.
    void fix_receive_buffer_if_near();

    // connect() gives a near peer this SO_RCVBUF, which the kernel doubles. With 64 KiB, a response of
    // 100 KiB costs 5 to 10 % more CPU.
    static constexpr int kNearUpstreamBuffer = 96 * 1024;

    // Makes unread input wait in the peer's socket instead of this one. Call this before connect(), and
    // only for a nearby peer. It lasts until the stream gets a loan (buffer_loans.h).
    void use_small_receive_buffer() { small_receive_buffer_ = true; }
    bool has_small_receive_buffer() const { return small_receive_buffer_; }

    // Starts to connect, without a timeout. Returns 0 if on_connected() or on_error() will follow. Otherwise
    // it returns the error, no callback follows, and the caller must call close().
    int connect(const SocketAddress& to);

    // Moves the socket and its TLS state from `from` to this stream, and closes `from`. The peer notices
    // nothing. The caller must then call start_reading().
    //
    // Fails if `from` has queued output, or if no descriptor is free. The caller must then
    // close both streams.
    Result<void> take_over(TcpStream& from);

    // Enables TLS, unless the mode is tls::Mode::kOff. Call this right after adopt() or connect(). After the
    // handshake a client gets on_connected(), and a server on_secured(). Output waits until then. A failure
    // arrives as on_error(). The owner enforces the handshake timeout.
    void secure(const tls::Options& options);

    // Like secure(), for a server that decides only once it sees a handshake. Call this in the first
    // on_read(), with that call's bytes, if nothing has been written.
    void secure_from(std::string_view first_bytes, const tls::Options& options);

    // Returns null on a plain connection, and until the handshake has succeeded.
    const tls::Session* tls_session() const { return tls_ ? open_session() : nullptr; }
    bool secured() const { return tls_session() != nullptr; }

    // Returns the protocol that ALPN has selected, or kNone.
    tls::Protocol protocol() const { return secured() ? tls_session()->protocol() : tls::Protocol::kNone; }

    // Returns the identity in the peer's certificate (base/tls/caller.h), or an empty view if there is none.
    std::string_view caller() const { return secured() ? tls_session()->caller() : std::string_view(); }

    // Returns whether the peer's certificate has expired since the handshake.
    bool peer_expired() const {
        return secured() && loop_.wall().unix_micros >= tls_session()->peer_expiry().unix_micros;
    }

    // Returns why TLS failed; the result converts to false if it did not. After FailureKind::kPlainText the
    // owner may respond in plain text, but gets no input.
    tls::Failure tls_failure() const;

    // Returns whether the peer refused the handshake, and so has read none of the output. A TLS 1.3 client
    // learns of a refusal only after on_connected().
    bool tls_refused() const { return tls_failure().kind == tls::FailureKind::kAlert; }

    // Call this in on_eof(). Returns true if TLS ended without close_notify, so an attacker on the network
    // may have forged the FIN.
    bool eof_unauthenticated() const { return secured() && !tls_session()->peer_closed(); }

    // A new stream does not read. Reading also stops by itself at EOF, and after a read error.
    void start_reading();
    void stop_reading();
    bool reading() const { return reading_; }

    // Writes `data`, without a copy unless it is small. The bytes must stay valid and unchanged until the
    // current event ends, or until Loop::flush(). The read buffer and static data meet that rule.
    //
    // No write calls back: on_blocked() or on_write_error() follows later. A write after close() is dropped.
    void write_stable(std::string_view data);

    // Writes a copy of `data`.
    void write_copy(std::string_view data);

    // Writes `data`, and queues the string itself instead of a copy. The stream is blocked until all of it is
    // sent, so use this only for large data.
    void write_owned(std::string data);

    // These two write in place. reserve() returns a buffer for `size` bytes, and commit() says how many of
    // them the caller has filled. No other write may happen on this loop between the two calls.
    char* reserve(std::size_t size);
    void commit(std::size_t size);

    // Lets output of up to kDeferredMax bytes wait in the loop's outbox until the turn's end
    // (base/uv/loop.h). The output counts as written, but blocked() and write errors show only when it is
    // sent. Output with a deadline (send_before()) never waits.
    void defer_small_writes() { may_defer_ = true; }
    static constexpr std::size_t kDeferredMax = 8 * 1024;

    // Sets a deadline, on read_boot_clock(), for the output of the current turn. Late output is not sent: the
    // owner gets on_write_error(UV_ETIMEDOUT) instead. The clock is read right before the system call,
    // because the process may be paused at any moment. The earliest deadline of a turn counts.
    void send_before(Instant deadline);

    // These are the two sizes of a read. kLargeRead pays only if the stream that forwards the data (the sink)
    // can send at least half of it at once, because the rest must be queued.
    static constexpr std::size_t kRead = 64 * 1024;
    static constexpr std::size_t kLargeRead = Loop::kReadBuffer;

    // Returns how much another stream should read if this stream is its sink: kRead or kLargeRead. This makes
    // a system call, so use it only for large bodies.
    std::size_t read_limit_for_sink() const;

    // Returns the bytes received and not yet read (a system call). With TLS it counts only the plain text
    // that arrived with the handshake.
    std::size_t unread() const;

    // Returns true if the connection is broken. With `fin_counts`, a FIN from the peer also gives true. This
    // makes a system call, and serves a stream that gets no callbacks because it is not reading.
    bool peer_gone(bool fin_counts) const;

    // Returns the size of the writes that are queued because they could not be sent at once. A queued write
    // counts in full until its last byte is sent.
    std::size_t queued() const { return queued_; }
    bool blocked() const { return queued_ != 0; }

    // Returns how many bytes in libuv's write queue the kernel has not taken yet. Unlike queued(), this
    // number falls with each partial write. It needs no system call.
    std::size_t kept() const {
        return uv_stream_get_write_queue_size(reinterpret_cast<const uv_stream_t*>(&tcp_));
    }

    // Returns true if a FIN, a reset or unsolicited bytes are waiting on a connection that should be idle.
    // This is a system call. The output of this turn is not deferred, because the result soon gets stale.
    bool end_arrived();

    // Returns how many written bytes the peer has not acknowledged, in this process and in the kernel. This
    // makes a system call, so do not call it for every request.
    std::size_t unsent() const;

    // These two return the memory that waiting bytes hold. cgroup v2 charges a container for the kernel's
    // buffers, so those are included. They were measured at most a second ago.
    std::size_t input_memory() const { return kernel_input_ + unread_memory(); }
    std::size_t output_memory() const { return queued_ + kernel_output_; }

    // Returns the part of input_memory() that waits for the loop, and not for the end of a pause. Only a loop
    // that has fallen behind measures that part.
    //
    // A network card may use a whole page for a tiny packet. The result is 0 for a few such packets, so that
    // a small request does not look large.
    std::size_t unread_memory() const { return unread_.bytes() > kFewPacketsBytes ? unread_.bytes() : 0; }
    static constexpr std::size_t kFewPacketsBytes = 14 * 1024;

    // Returns how many bytes the kernel holds for the next reads, with or without TLS. This is a system call.
    std::size_t arrived_bytes() const;
    bool input_arrived() const { return arrived_bytes() != 0; }

    // Returns for how long the peer has left output waiting. Reading a little does not reset that time.
    Duration output_wait() const { return backlog_ ? loop_.now() - backlog_->since : Duration(0); }

    // Returns the total size of the output that was sent, queued or deferred. The write batch does
    // not count yet.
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

    // Closes the stream; on_closed() follows in a later event. Queued output is discarded, and a second
    // call does nothing.
    //
    // Without `reset`, the write batch is flushed first. With `reset`, the peer gets RST instead of FIN, so
    // it cannot mistake a truncated body for a complete one.
    void close(bool reset = false);

    bool closing() const { return closing_; }

    // Returns -1 if the stream has no socket.
    int fd() const;

    SocketAddress peer() const;
    SocketAddress local() const;

  protected:
    virtual ~TcpStream();

    // Reports that connect() has succeeded, including any TLS handshake.
    virtual void on_connected() {}

    // Reports that the TLS handshake of an accepted connection has succeeded.
    virtual void on_secured() {}

    // Reports that the peer's certificate, or a client's own, is about to expire. The owner should accept no
    // new work, and close when idle.
    virtual void on_peer_expiring() {}

    // Delivers input, which is never empty.
    virtual void on_read(std::string_view data) = 0;

    // Reports that the peer has sent FIN. The owner may still write.
    virtual void on_eof() = 0;

    // Reports that connecting, reading or TLS has failed. The owner must call close().
    virtual void on_error(int uv_error) = 0;

    // Reports once that a write has failed. All later output is dropped, but reading may continue.
    virtual void on_write_error(int os_error) { on_error(os_error); }

    // Reports that output is queued. The owner should stop producing until on_drained().
    virtual void on_blocked() {}

    // Reports that the kernel has taken all queued output.
    virtual void on_drained() {}

    // This is the last callback. The owner may now delete the object.
    virtual void on_closed() = 0;

    // Returns the size of the next read, at most kLargeRead. The stream asks only while it receives
    // a large body.
    virtual std::size_t large_read_limit() { return kRead; }

    // An owner that would only pass its next `bytes` of input to `sink` may let the kernel move them. The
    // stream asks before each read of a large body, and may still deliver any of the bytes to on_read().
    struct SpliceOffer {
        TcpStream* sink = nullptr;  // null: no offer
        std::uint64_t bytes = 0;
    };
    virtual SpliceOffer splice_offer() { return {}; }

    // These two report a splice: first to the sink, for which the bytes count as written, and then to the
    // source, in place of on_read(). The sink must not end any request in its call.
    virtual void on_spliced_in(std::size_t /*bytes*/) {}
    virtual void on_spliced_out(std::size_t /*bytes*/) {}

    // Returns whether the stream has time left in this turn (base/uv/fair_share.h). This reads the clock, so
    // call it only before a step that is not the turn's first.
    bool has_time_left();

    // Asks for one call of on_resumed() in the next turn. close() cancels the call. The owner keeps the input
    // that it has not processed, and decides whether reading goes on.
    void postpone() { loop_.postponed_.push_back(postponed_link_); }
    bool postponed() const { return postponed_link_.in_list(); }
    virtual void on_resumed() {}

  private:
    friend class Loop;
    struct QueuedWrite;
    struct Fallback;
    class PeerWatch;

    void init_handle();

    // Starts to connect to one address, and returns what connect() returns.
    int dial(const SocketAddress& to);

    void on_dialled(int status);
    void dial_fallback();

    // Schedules the callback for a Unix socket, which is connected already. Returns 0 or a libuv error.
    int notify_connected();

    void socket_connected();
    void poll_input(bool on);
    bool may_read();
    void notify_end(int error);
    const tls::Session* open_session() const;
    void push_piece(const char* data, std::size_t size);
    void claim_batch();

    // Output passes three steps. send_batch() encrypts it if needed. send_to_socket() defers it or checks its
    // deadline. send_now() makes the system call, and queues what the kernel does not take.
    void send_batch(std::span<uv_buf_t> pieces, std::size_t bytes);

    void send_to_socket(std::span<uv_buf_t> pieces, std::size_t bytes);
    void defer(std::span<uv_buf_t> pieces, std::size_t bytes);
    void stop_deferring();
    void send_now(std::span<uv_buf_t> pieces, std::size_t bytes);
    void queue_unsent(std::span<uv_buf_t> pieces, std::size_t skip, std::size_t bytes);
    void queue_write(std::string bytes);

    // Sends the outbox. Returns false if output must be dropped, after a write error or a missed deadline.
    bool prepare_to_send();

    // These size the socket's buffers (tcp_stream_buffers.cc).
    void begin_small_receive_buffer();
    void fix_small_receive_buffer();
    void count_wide_window();
    void forget_wide_window();
    bool make_room_for_wide_window();
    void record_window_use(std::size_t bytes);
    void take_over_window(TcpStream& from);
    void borrow_buffer();

    // Call this whenever input has left the socket.
    void on_input_taken(std::size_t bytes) {
        if (input_loan_) [[unlikely]]
            input_loan_->on_taken(bytes);
        if (window_.state != Window::State::kUnlimited) record_window_use(bytes);
    }

    // These serve splice_offer() (tcp_stream_splice.cc).
    bool accepts_splice() const;
    std::size_t splice_limit_for_sink() const;
    bool plan_splice();
    void splice_input();
    void splice_once();
    void finish_splice(SplicePipe::Transfer moved);

    void set_queued(std::size_t bytes);
    void measure_kernel_memory();
    void measure_unread_input();
    void release_unread_input(std::size_t bytes);
    void count_memory();

    // Tells the owner of a write error, or of a change of blocked(). The loop calls this at the end of an
    // event.
    void notify_owner();

    void finish_shutdown();
    static void read_done(uv_stream_t* stream, ssize_t size, const uv_buf_t* buffer);

    Loop& loop_;
    uv_tcp_t tcp_{};
    std::unique_ptr<Secure> tls_;         // null without secure()
    std::unique_ptr<Fallback> fallback_;  // while connecting to localhost
    std::unique_ptr<Timer> peer_watch_;   // see watch_peer()
    std::unique_ptr<InputLoan> input_loan_;
    std::size_t queued_ = 0;
    std::uint64_t bytes_written_ = 0;

    // Records when output began to wait, and bytes_written() at that time.
    struct Backlog {
        Instant since;
        std::uint64_t written;
    };
    std::optional<Backlog> backlog_;
    Charge memory_;
    UnreadCharge unread_;
    Loop::StreamLink reader_{*this};
    Loop::StreamLink postponed_link_{*this};
    FairShare::Account share_;
    std::uint64_t read_turn_ = UINT64_MAX;  // of the latest read
    MemberTimer<&TcpStream::measure_kernel_memory> measure_timer_{*this};
    std::uint64_t measured_at_ = 0;  // a value of bytes_written_
    std::uint32_t kernel_input_ = 0;
    std::uint32_t kernel_output_ = 0;

    Instant deadline_ = Instant::max();  // see send_before()
    std::uint64_t deadline_turn_ = 0;
    int write_error_ = 0;
    std::uint16_t deferred_bytes_ = 0;  // in the loop's outbox
    bool may_defer_ = false;
    bool has_handle_ = false;
    bool is_client_ = false;  // connect() was called
    bool is_near_ = false;    // the receive buffer has a fixed size
    bool small_receive_buffer_ = false;
    bool reading_ = false;
    bool paused_ = false;  // by stop_reading()
    bool closing_ = false;
    bool shutdown_wanted_ = false;
    bool blocked_notified_ = false;
    bool drained_pending_ = false;
    bool notify_pending_ = false;
    bool write_error_notified_ = false;

    // The size of the latest reads decides how the next input is taken. Splicing is considered unless the
    // last read was small. kLarge also allows reads above kRead: one read was full, and no read since was
    // small.
    enum class ReadSize : std::uint8_t { kSmall, kMedium, kLarge };
    static constexpr std::size_t kMediumReadMin = kRead / 4;
    ReadSize last_read_ = ReadSize::kSmall;

    // Describes the receive window of an accepted connection.
    struct Window {
        // A window is kWide if it counts against Loop::limit_wide_windows(), and is then in the loop's list.
        enum class State : std::uint8_t { kUnlimited, kWide, kNarrow };

        Loop::StreamLink link;
        Instant needed_at{};
        Instant read_at{};
        std::uint16_t bytes = 0;  // read since `needed_at`, or since a pause
        State state = State::kUnlimited;
    };
    Window window_{.link = Loop::StreamLink(*this)};
};

}  // namespace outrider::uv
