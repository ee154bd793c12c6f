// The TLS of one TcpStream: the shell around tls::Session. Only base/uv includes this.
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

class TcpStream::Secure final : private Timer {
  public:
    // A handshake that waits for its turn keeps at most two reads of this size.
    static constexpr std::size_t kHandshakeRead = 4096;

    Secure(TcpStream& stream, const tls::Options& options, tls::End end);

    // These stand in for the stream's own steps.
    void on_connected();
    void on_bytes(std::string_view data);
    // Takes 0 for a FIN, or an error. Returns the error to report to the owner.
    int on_end(int error);
    void send(std::span<uv_buf_t> pieces);
    void send_close_notify();
    void on_close(bool reset);
    void move_to(TcpStream& stream);

    // TlsLoopState calls one of these when the handshake has waited.
    void resume();
    void evict() { fail({tls::FailureKind::kOverflow, "too many handshakes are unfinished"}); }

    // The handshake decides when the socket is read.
    bool handshaking() const { return state_ == State::kHandshaking; }
    bool holds_output() const { return state_ == State::kFirstByte || handshaking(); }
    const tls::Session* session() const { return state_ == State::kOpen ? session_.get() : nullptr; }
    tls::Failure failure() const { return failure_ || !session_ ? failure_ : session_->failure(); }
    std::size_t undelivered() const { return undelivered_; }

  private:
    enum class State : std::uint8_t { kFirstByte, kHandshaking, kOpen, kPlain, kFailed };

    void take_plain_text(std::string_view data);
    void collect_hello(std::string_view data);
    void request_handshake_step(std::string_view data);
    void continue_handshake(std::string_view data);
    void open(std::string_view rest);
    std::string_view decrypt(std::string_view data);
    void encrypt(std::span<uv_buf_t> pieces);
    void send_ciphertext();
    void send_early_output();
    void abort_handshake(tls::Failure failure);
    void fail(tls::Failure failure);
    Duration until_notice() const;
    void on_timeout(Instant now) override;

    TcpStream* stream_;
    TlsLoopState& shared_;
    tls::Options options_;  // until the session takes them
    const tls::End end_;
    State state_;
    std::unique_ptr<tls::Session> session_;
    tls::Admission<Secure>::Ticket ticket_;
    tls::Failure failure_;
    std::string peer_;  // unavailable after a reset
    std::string waiting_input_;
    std::string early_output_;  // written before the handshake's end
    std::size_t undelivered_ = 0;
};

// What the TLS connections of one loop share.
class TlsLoopState final : private Timer {
  public:
    explicit TlsLoopState(Loop& loop) : loop_(loop) {}

    // Schedules the waiting handshakes. Call this after each change of `admission`.
    void wake();
    // Logs each kind of failure at most every 10 s, because any peer can cause failures at will.
    void log(tls::Failure failure, const std::string& peer);

    tls::Admission<TcpStream::Secure> admission;
    // One read may complete a record that began in the read before.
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
