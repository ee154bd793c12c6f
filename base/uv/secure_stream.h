// Adds TLS to a TcpStream: it moves bytes between the socket, a tls::Session and the stream's owner. The
// owner is the class that derives from TcpStream. Only base/uv includes this file.
//
// Memory: each loop has one buffer for plain text and one for ciphertext, from its first TLS connection on.
// Output that the kernel does not accept is queued as ciphertext.
#pragma once

#include <array>
#include <string>

#include "base/tls/admission.h"
#include "base/tls/session.h"
#include "base/uv/tcp_stream.h"

namespace outrider::uv {

// The inherited timer checks whether a certificate is about to expire, for on_peer_expiring().
class TcpStream::Secure final : private Timer {
  public:
    // Limits each read during the handshake. A handshake may have to wait for admission to its next step
    // (base/tls/admission.h), and then buffers at most two reads. A server with Mode::kSecret buffers up to
    // one record and one read.
    static constexpr std::size_t kHandshakeRead = 4096;

    Secure(TcpStream& stream, const tls::Options& options, tls::End end);

    // Begins a client's handshake, once the socket is connected.
    void on_connected();

    // Takes at least one byte from the socket, and passes any resulting plain text to the owner's on_read().
    void on_bytes(std::string_view data);

    // Takes the libuv error that ended the input, or 0 for a FIN. Returns the error that the owner must see,
    // which is UV_EPROTO after a TLS failure.
    int on_end(int error);

    // Encrypts and sends the owner's output. During the handshake the output is buffered instead.
    void send(std::span<uv_buf_t> pieces);

    void send_close_notify();

    // Ends an unfinished handshake, and logs any failure. Sends close_notify, unless the stream is
    // reset or blocked.
    void on_close(bool reset);

    // Attaches this object to the stream that has taken over the socket.
    void move_to(TcpStream& stream);

    // TlsLoopState calls resume() when a waiting handshake may take its step, and evict() when a new
    // handshake needs its slot.
    void resume();
    void evict() { fail({tls::FailureKind::kOverflow, "too many handshakes are in progress"}); }

    // While this is true, the handshake decides when the socket is read, whatever the owner has asked for.
    bool handshaking() const { return state_ == State::kHandshaking; }

    // Returns whether the owner's output must still wait for the handshake.
    bool holds_output() const { return state_ == State::kAwaitingFirstByte || handshaking(); }

    // Returns null unless the handshake has succeeded.
    const tls::Session* session() const { return state_ == State::kOpen ? session_.get() : nullptr; }

    tls::Failure failure() const { return failure_ || !session_ ? failure_ : session_->failure(); }

    // Returns the size of the plain text that came with the handshake's last bytes. The size is 0 outside the
    // owner's on_connected() and on_secured().
    std::size_t undelivered() const { return undelivered_; }

  private:
    enum class State : std::uint8_t {
        // A server waits for the first byte, which shows whether the client speaks TLS.
        kAwaitingFirstByte,
        kHandshaking,
        kOpen,
        // The client does not speak TLS, so nothing is encrypted.
        kPlain,
        kFailed,
    };

    void on_plain_client(std::string_view data);
    void collect_hello(std::string_view data);
    void request_handshake_step(std::string_view data);
    void continue_handshake(std::string_view data);
    void finish_handshake(std::string_view rest);
    std::string_view decrypt(std::string_view data);
    void encrypt(std::span<uv_buf_t> pieces);
    void send_ciphertext();
    void send_early_output();

    // Records the failure, and frees the handshake's slot. The owner is not told.
    void abort_handshake(tls::Failure failure);

    // Calls abort_handshake(), and then the owner's on_error().
    void fail(tls::Failure failure);
    Duration time_to_expiry_notice() const;
    void on_timeout(Instant now) override;

    TcpStream* stream_;
    TlsLoopState& loop_state_;
    tls::Options options_;  // until the session takes them
    const tls::End end_;
    State state_;
    std::unique_ptr<tls::Session> session_;
    tls::Admission<Secure>::Ticket ticket_;
    tls::Failure failure_;

    // Holds the peer's address for the log.
    std::string peer_;

    // Holds handshake bytes while the first record is incomplete, or while the handshake awaits admission.
    std::string waiting_input_;

    std::string early_output_;  // written before the handshake's end
    std::size_t undelivered_ = 0;
};

// Holds what the TLS connections of one loop share: buffers, and the queue of handshakes.
//
// The inherited timer fires when the next waiting handshake is due.
class TlsLoopState final : private Timer {
  public:
    explicit TlsLoopState(Loop& loop) : loop_(loop) {}

    // Schedules the waiting handshakes. Call this after each change of `admission`.
    void wake();

    // Logs each kind of failure at most every 10 s, because any peer can cause failures at will.
    void log(tls::Failure failure, const std::string& peer);

    tls::Admission<TcpStream::Secure> admission;

    // Receives decrypted input. It has space for one more record, because a read may complete an earlier
    // record.
    std::array<char, Loop::kReadBuffer + tls::Session::kRecordMax> plain;

    std::string record;      // gathers small pieces
    std::string ciphertext;  // empty between calls

  private:
    void on_timeout(Instant) override { wake(); }
    void run();

    Loop& loop_;
    std::array<Instant, tls::kOutcomes.size()> quiet_until_{};
    bool posted_ = false;
};

}  // namespace outrider::uv
