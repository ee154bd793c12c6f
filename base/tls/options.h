// Defines the TLS options and failures that the rest of the program sees. docs/tls.md explains them
// to users.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

namespace outrider::tls {

class Identity;
class KeyRing;

// Never reorder the values: their numbers identify a shared health check in gossip.
enum class Mode : std::uint8_t {
    kOff,
    // A server accepts both plain text and mutual TLS.
    kOptional,
    // Both ends show a certificate, which a root in `ca` must have signed.
    kMutual,
    // Only the server shows a certificate. A client trusts the system's roots.
    kPublic,
    // Both ends prove that they know a pre-shared key, and neither has a certificate. A client accepts
    // nothing else. A server also accepts plain text.
    kSecret,
};

// Returns true if a server in this mode also serves clients that do not use TLS.
constexpr bool accepts_plain_text(Mode mode) {
    return mode == Mode::kOff || mode == Mode::kOptional || mode == Mode::kSecret;
}

constexpr bool uses_certificates(Mode mode) {
    return mode != Mode::kOff && mode != Mode::kSecret;
}

// Holds an external pre-shared key for TLS 1.3 (RFC 8446 section 2.2). preshared_key.h derives it.
struct PresharedKey {
    std::string identity;  // sent in plain text
    std::array<unsigned char, 32> key{};
    friend bool operator==(const PresharedKey&, const PresharedKey&) = default;
};

// Lists the protocols that one end offers by ALPN (RFC 7301). With kHttp2 a client fails
// unless the server agrees.
enum class Offer : std::uint8_t { kNone, kHttp1, kHttp2, kBoth };

// Says which protocol ALPN has selected.
enum class Protocol : std::uint8_t { kNone, kHttp1, kHttp2 };

// Configures TLS for one end of a connection.
struct Options {
    Mode mode = Mode::kOff;

    // Supplies this process's certificate and roots to each handshake. A client with kPublic may
    // leave it null.
    std::shared_ptr<const Identity> identity{};

    Offer offer = Offer::kHttp1;

    // A server issues session tickets, and resumes sessions with them. It must have kPublic and no pre-shared
    // keys, because a resumed session proves nothing about the client.
    bool resumes = false;

    // A client requires this DNS name, IP address or SPIFFE id in the server's certificate. If the name is
    // empty, the server must be the same caller as this process (caller.h).
    std::string server_name{};

    // The server is another node of this control plane, so our own SPIFFE id is accepted too. A wildcard
    // counts only if our certificate has the same one.
    bool to_member = false;

    // If set, a client trusts these roots instead of those that `mode` implies.
    std::shared_ptr<const Identity> roots{};

    // A client with kSecret offers the first of these keys. A server accepts any of them in place of
    // certificates, except with kMutual, where a key would bypass the check of the client's certificate.
    std::vector<PresharedKey> keys{};

    // A server also accepts the keys that these hold when its handshake begins.
    std::vector<std::shared_ptr<const KeyRing>> key_rings{};
    friend bool operator==(const Options&, const Options&) = default;
};

// Holds either the paths of the three PEM files, or their contents. An empty member is not used.
struct Files {
    std::string certificate;
    std::string key;
    std::string ca;
    friend bool operator==(const Files&, const Files&) = default;
};

// A TLS port responds to a plain-text request with this message. The control-plane client looks for it in
// response bodies, so it is part of the protocol.
inline constexpr const char* kPlainTextRefusal = "this port speaks TLS, and the client sent plain text";

// Says why TLS ended a connection.
enum class FailureKind : std::uint8_t {
    kNone,
    // The peer's certificate is missing, or we rejected it.
    kCertificate,
    // The peer refused the handshake. A client with kSecret reports this only if its key was rejected.
    kAlert,
    kProtocol,
    kClosed,  // by the peer, mid-handshake
    kTimeout,
    kOverflow,  // too many unfinished handshakes
    // A client sent plain text to a port for TLS, or a server sent it to a client with kSecret.
    kPlainText,
    // This process has no usable certificate or roots.
    kNoIdentity,
    // The peer exceeded Session::kKeyUpdatesMax.
    kKeyUpdates,
    kRenegotiation,
};

// These are the values of the metric label `outcome`, in the order of FailureKind.
inline constexpr std::array<std::string_view, 11> kOutcomes{
    "ok",       "certificate", "alert",       "protocol",    "closed",       "timeout",
    "overflow", "plain_text",  "no_identity", "key_updates", "renegotiation"};
static_assert(static_cast<std::size_t>(FailureKind::kRenegotiation) + 1 == kOutcomes.size());

// Converts to true if TLS has failed. `reason` is a static text for logs.
struct Failure {
    FailureKind kind = FailureKind::kNone;
    const char* reason = "";
    explicit operator bool() const { return kind != FailureKind::kNone; }
};

// Every TLS connection begins with this byte, the type of a handshake record. No HTTP request does.
inline constexpr char kHandshakeRecord = 0x16;

}  // namespace outrider::tls
