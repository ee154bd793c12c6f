// Defines the TLS options and failures that the rest of the program sees. docs/recipes/tls.md explains them
// to users.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

namespace outrider::tls {

class Identity;

enum class Mode : std::uint8_t {
    kOff,
    kOptional,  // server also accepts plain text
    kMutual,    // `ca` signed the peer's certificate
    kPublic,    // server certificate only
};

// Lists the protocols that one end offers by ALPN (RFC 7301). With kHttp2 a client fails unless the server
// agrees.
enum class Offer : std::uint8_t { kNone, kHttp1, kHttp2, kBoth };
enum class Protocol : std::uint8_t { kNone, kHttp1, kHttp2 };

struct Options {
    Mode mode = Mode::kOff;
    // Each handshake uses the certificates that are current then. A client with kPublic needs none.
    std::shared_ptr<const Identity> identity{};
    Offer offer = Offer::kHttp1;
    // A client requires this DNS name, IP address or SPIFFE id. If empty, the server must have this process's
    // identity.
    std::string server_name{};
    // The server is another node of this quorum, so our own SPIFFE id is accepted too. A wildcard counts only
    // if our certificate has the same one.
    bool to_member = false;
    // If set, a client trusts these roots instead of those that `mode` implies.
    std::shared_ptr<const Identity> roots{};
    friend bool operator==(const Options&, const Options&) = default;
};

// The paths of the three PEM files, or their texts. An empty one is not used.
struct Files {
    std::string certificate;
    std::string key;
    std::string ca;
    friend bool operator==(const Files&, const Files&) = default;
};

// Why TLS ended a connection.
enum class FailureKind : std::uint8_t {
    kNone,
    kCertificate,  // peer's is missing or rejected
    kAlert,        // the peer refused the handshake
    kProtocol,
    kClosed,  // by the peer, mid-handshake
    kTimeout,
    kOverflow,   // too many unfinished handshakes
    kPlainText,  // on a port for TLS
    kNoIdentity,
    kKeyUpdates,
    kRenegotiation,
};
// The values of the metric's label `outcome`.
inline constexpr std::array<std::string_view, 11> kOutcomes{
    "ok",       "certificate", "alert",       "protocol",    "closed",       "timeout",
    "overflow", "plain_text",  "no_identity", "key_updates", "renegotiation"};
static_assert(static_cast<std::size_t>(FailureKind::kRenegotiation) + 1 == kOutcomes.size());

struct Failure {
    FailureKind kind = FailureKind::kNone;
    const char* reason = "";  // static
    explicit operator bool() const { return kind != FailureKind::kNone; }
};

// Every TLS connection begins with this byte, the type of a handshake record. No HTTP request does.
inline constexpr char kHandshakeRecord = 0x16;

}  // namespace outrider::tls
