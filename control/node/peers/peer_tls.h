// Defines how control-plane nodes encrypt their connections and authenticate each other.
//
// Nodes with a secret and no certificates use TLS with a pre-shared key, as their clients do. The keys differ
// from those of the clients, so a handshake for one port is useless on the other. A node both offers and
// accepts its keys, so its handshake can be reflected back to it (RFC 9257 section 8). It then rejects its
// own Hello. A node with a secret never dials in plain text.
//
// Every service has a certificate from the same `ca`, so a valid certificate is not enough. A peer's
// certificate must also contain this node's SPIFFE ID, or the DNS name of a member. An IP address is not
// accepted, because pods reuse addresses. Two control planes may have the same names, so the handshake's
// frames also carry a proof of the secret. The proof is bound to its TLS session, so its receiver cannot use
// it on another connection.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/tls/session.h"
#include "config/settings/control.h"
#include "config/text/syntax.h"
#include "control/node/environment/wire.h"

namespace outrider::node {

inline constexpr const char* kPeerSecretDiffers =
    "the control plane's secret is missing or wrong on one of the two nodes: give both a common "
    "control.secret";

struct PeerTls {
    // Says what a connection's TLS handshake has shown about the peer.
    enum class Shown : std::uint8_t { kNothing, kKey, kCertificate };

    // Describes a connection.
    struct Channel {
        Shown shown = Shown::kNothing;
        std::string binding{};  // tls::Session::channel_binding()
    };
    static Channel channel_of(const tls::Session* session);

    // `certificates` may be null if control.tls is off.
    PeerTls(const config::ControlSettings& settings, std::shared_ptr<const tls::Identity> certificates);

    void set_secrets(const std::vector<std::string>& next);

    // Returns the options for inbound connections. They may let plain text pass, which accepts() then
    // refuses.
    tls::Options to_accept() const;

    // Returns at least one way to connect to `peer`. The caller tries the next one if TLS fails. There is one
    // for each secret, because a handshake offers only one key. "optional" tries its certificate first, which
    // lets a control plane move to certificates node by node.
    std::vector<tls::Options> to_dial(const config::HostPort& peer) const;

    // Adds the proofs of the secrets to an outgoing handshake frame, if the connection needs them.
    void sign(proto::Frame& frame, const Channel& channel) const;

    // Returns true if the sender of a handshake frame knows a common secret, or needs none.
    bool accepts(const proto::Frame& frame, const Channel& channel) const;

    // Returns the DNS name to look for in the peer's certificate. For an IP address, that is the peer's name
    // in control.peers, or "" if the address is not listed.
    std::string dns_name(const config::HostPort& peer) const;

    tls::Mode mode;  // control.tls
    std::shared_ptr<const tls::Identity> identity;
    std::map<std::string, config::HostPort> peers;  // control.peers
    std::vector<std::string> secrets;
    std::vector<tls::PresharedKey> keys;
    bool allow_anonymous;
};

// Explains why TLS with a peer failed, and what to do about it.
std::string peer_failure_text(tls::Failure failure, bool offered_key);

}  // namespace outrider::node
