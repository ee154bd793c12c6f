// One end of a TLS connection. It converts between plain text and ciphertext in the caller's buffers, and
// uses no socket, file or clock. uv::TcpStream connects it to a socket.
//
// Functions append ciphertext to `out`. The caller sends it even after a failure, since it may contain a TLS
// alert.
//
// Invariants:
//   * no plain text passes in either direction before the peer's certificate or pre-shared key is accepted
//   * a client with Mode::kSecret accepts no certificate, and its key is always combined with ECDHE
//   * read() leaves no whole record inside OpenSSL, because no poll would report it
//   * after a failure nothing is read or written
// Source: RFC 8446, RFC 5246, RFC 9257.
#pragma once

#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>

#include "base/time.h"
#include "base/tls/options.h"

struct ssl_st;
struct ssl_ctx_st;

namespace outrider::tls {

class Context;

enum class End : std::uint8_t { kClient, kServer };

class Session {
  public:
    static constexpr std::size_t kRecordMax = 16 * 1024;  // bytes of plain text
    static constexpr unsigned kKeyUpdatesMax = 32;        // from the peer, per minute

    // The peer's certificate must be valid at `now`. If a required certificate is missing from `options`,
    // failure() is set from the start.
    Session(Options options, End end, WallTime now);
    ~Session();
    Session(const Session&) = delete;
    Session& operator=(const Session&) = delete;

    // Takes the peer's next bytes; a client starts with an empty `in`. Check failure() and
    // established() afterwards. Once the handshake is complete, returns the rest of `in`, which the
    // caller passes to read().
    std::string_view continue_handshake(std::string_view in, std::string& out);

    // Decrypts `in` into `plain`, and returns the size of the plain text. Requires established(), and space
    // in `plain` for in.size() + kRecordMax bytes. Check failure() and peer_closed() afterwards.
    std::size_t read(std::string_view in, std::span<char> plain, std::string& out, Instant now);

    // Encrypts `plain`. Requires established(). Returns false after close() or a failure.
    bool write(std::string_view plain, std::string& out);

    // Ends our direction with close_notify, once.
    void close(std::string& out);

    bool established() const { return established_; }
    bool peer_closed() const { return peer_closed_; }  // by close_notify

    // Returns the first failure, if any. In TLS 1.3, a client may learn of a refused handshake
    // (FailureKind::kAlert) after established(). The server has read no plain text in that case.
    Failure failure() const { return failure_; }

    // The following functions describe an established session.
    Protocol protocol() const { return protocol_; }

    // Returns true if the peer has shown a certificate, and we have accepted it.
    bool peer_verified() const { return verified_; }

    // Returns true if the peer has proved that it knows one of Options::keys. It has no certificate then.
    bool peer_has_key() const { return peer_has_key_; }

    // Returns true if this session uses a pre-shared key that is not in `kept`.
    bool depends_on_other_key(std::span<const PresharedKey> kept) const;

    // Returns bytes that both ends of this session share, and no other session has (RFC 9266). They are empty
    // after a failure.
    std::string channel_binding() const;

    // Returns the peer's name (caller.h), or an empty text if it has none.
    const std::string& caller() const { return caller_; }

    // Returns true if the peer is the same caller as this process.
    bool peer_has_own_identity() const { return !caller_.empty() && caller_ == own_caller_; }

    // Returns true if the peer has the same SPIFFE id as this process. An equal DNS name is not enough.
    bool peer_has_own_spiffe_id() const;

    // Returns true if the peer's certificate is valid for this DNS name or IP address. A wildcard counts only
    // if our certificate has the same wildcard.
    bool peer_has_host(const std::string& host) const;

    // Returns the earliest expiry in the peer's chain, or the maximum time without a certificate.
    WallTime peer_expiry() const { return peer_expiry_; }

    // Returns the earliest expiry in the chain that this end has shown.
    WallTime own_expiry() const { return own_expiry_; }

    // Installs the ALPN selection and the checks of the peer. Each Context calls this once.
    static void install_callbacks(ssl_ctx_st* context);

  private:
    struct Callbacks;
    void offer_key();
    void accept_keys();
    void use_tickets(std::shared_ptr<const Context> context);
    void fail_key_handshake(int code, const char* reason);
    void begin(std::string_view in, std::string& out);
    void handle_ssl_error(int result);
    void fail(FailureKind kind, const char* reason);

    const Options options_;
    const WallTime began_;

    // Is null unless this server issues and accepts session tickets.
    std::shared_ptr<const Context> ticket_issuer_;

    ssl_st* ssl_ = nullptr;
    std::string_view in_;         // during a call
    std::string* out_ = nullptr;  // during a call
    std::string own_caller_;
    std::string caller_;
    WallTime peer_expiry_{INT64_MAX};
    WallTime own_expiry_;
    Failure failure_;
    Instant minute_began_{};
    unsigned key_updates_ = 0;
    Protocol protocol_ = Protocol::kNone;
    const End end_;
    bool established_ = false;
    bool verified_ = false;
    bool peer_has_key_ = false;
    std::size_t key_index_ = 0;  // in Options::keys
    bool key_unknown_ = false;   // the client offered an unknown pre-shared key
    bool got_plain_text_ = false;
    bool peer_closed_ = false;
    bool closed_ = false;
};

}  // namespace outrider::tls
