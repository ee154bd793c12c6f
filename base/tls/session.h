// One end of one TLS connection. It turns bytes into bytes, and knows no socket, file or clock.
//
// Every function appends what the peer must get to `out`, also an alert after a failure.
//
// Invariants:
//   * no plain text passes in either direction before the peer's certificate is accepted
//   * read() leaves no whole record inside OpenSSL, because no poll would report it
//   * after a failure nothing is read or written
// Source: RFC 8446, RFC 5246.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>

#include "base/time.h"
#include "base/tls/options.h"

struct ssl_st;
struct ssl_ctx_st;

namespace outrider::tls {

enum class End : std::uint8_t { kClient, kServer };

class Session {
  public:
    static constexpr std::size_t kRecordMax = 16 * 1024;  // bytes of plain text
    static constexpr unsigned kKeyUpdatesMax = 32;        // from the peer, per minute

    // The peer's certificate must be valid at `now`. A session without its required certificates fails at
    // once.
    Session(Options options, End end, WallTime now);
    ~Session();
    Session(const Session&) = delete;
    Session& operator=(const Session&) = delete;

    // Continues the handshake, and returns the bytes of `in` that follow it. A client starts with an empty
    // `in`.
    std::string_view continue_handshake(std::string_view in, std::string& out);
    // Decrypts all of `in` and returns the plain text's size. `plain` must hold in.size() + kRecordMax bytes.
    std::size_t read(std::string_view in, std::span<char> plain, std::string& out, Instant now);
    // False after close() or a failure.
    bool write(std::string_view plain, std::string& out);
    // Ends our direction with close_notify, once.
    void close(std::string& out);

    bool established() const { return established_; }
    bool peer_closed() const { return peer_closed_; }  // by close_notify
    // In TLS 1.3 a client may get FailureKind::kAlert once established. The server has read no plain text
    // then.
    Failure failure() const { return failure_; }

    // The rest describes the peer of an established session.
    Protocol protocol() const { return protocol_; }
    bool peer_verified() const { return verified_; }
    const std::string& caller() const { return caller_; }
    // The peer is the same caller as this process.
    bool peer_has_own_identity() const { return !caller_.empty() && caller_ == own_caller_; }
    bool peer_has_own_spiffe_id() const;
    // Checks the peer's certificate for this DNS name or IP address. A wildcard counts only if ours has the
    // same one.
    bool peer_has_host(const std::string& host) const;
    // Returns the earliest expiry in the peer's chain, or the maximum time without a certificate.
    WallTime peer_expiry() const { return expiry_; }
    // The same for the chain that this end showed.
    WallTime own_expiry() const { return own_expiry_; }

    // A Context calls this once.
    static void install_callbacks(ssl_ctx_st* context);

  private:
    struct Callbacks;
    void begin(std::string_view in, std::string& out);
    void note_stop(int result);
    void fail(FailureKind kind, const char* reason);

    const Options options_;
    ssl_st* ssl_ = nullptr;
    std::string_view in_;         // during a call
    std::string* out_ = nullptr;  // during a call
    std::string own_caller_;
    std::string caller_;
    WallTime expiry_{INT64_MAX};
    WallTime own_expiry_;
    Failure failure_;
    Instant minute_began_{};
    unsigned key_updates_ = 0;
    Protocol protocol_ = Protocol::kNone;
    const End end_;
    bool established_ = false;
    bool verified_ = false;
    bool got_plain_text_ = false;  // some plain text has come
    bool peer_closed_ = false;
    bool closed_ = false;
};

}  // namespace outrider::tls
