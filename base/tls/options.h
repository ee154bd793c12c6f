// The values with which the rest of the program asks for TLS and hears of it. docs/tls.md says what they mean to users.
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
    kOptional,  // a server also takes plain text
    kMutual,    // our `ca` signed the peer's certificate
    kPublic,    // only the server has a certificate
};

// The protocols that one end names by ALPN (RFC 7301). A client with kHttp2 fails unless the server agrees.
enum class Offer : std::uint8_t { kNone, kHttp1, kHttp2, kBoth };
enum class Protocol : std::uint8_t { kNone, kHttp1, kHttp2 };

struct Options {
    Mode mode = Mode::kOff;
    // Each handshake takes the certificates that are in force then. A client with kPublic needs none.
    std::shared_ptr<const Identity> identity{};
    Offer offer = Offer::kHttp1;
    // A client requires this DNS name, IP address or SPIFFE id. If it is empty, the server must be the same caller as this process.
    std::string server_name{};
    // The server is another node of this quorum. Our own SPIFFE id is accepted, too. A wildcard counts only if we have the same one.
    bool to_member = false;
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
enum class Trouble : std::uint8_t {
    kNone,
    kCertificate,  // the peer's is missing or refused
    kAlert,        // the peer refused the handshake
    kProtocol,
    kClosed,  // by the peer, in the handshake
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
static_assert(static_cast<std::size_t>(Trouble::kRenegotiation) + 1 == kOutcomes.size());

struct Failure {
    Trouble trouble = Trouble::kNone;
    const char* reason = "";  // static
    explicit operator bool() const { return trouble != Trouble::kNone; }
};

// Every TLS connection begins with this byte, the type of a handshake record. No HTTP request does.
inline constexpr char kHandshakeRecord = 0x16;

}  // namespace outrider::tls
