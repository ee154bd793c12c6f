#include "control/node/peers/peer_tls.h"

#include <algorithm>
#include <utility>

#include "base/address.h"
#include "base/sha256.h"
#include "base/tls/preshared_key.h"

namespace outrider::node {
namespace {

// The texts in these two functions are HMAC inputs. Changing one locks out the nodes of other releases.
std::vector<tls::PresharedKey> peer_keys(const std::vector<std::string>& secrets) {
    std::vector<std::string> derived;
    derived.reserve(secrets.size());
    for (const std::string& secret : secrets)
        derived.push_back(proofs_of({&secret, 1}, "outrider peer secret"));
    return tls::preshared_keys(derived);
}

std::string frame_proofs(const std::vector<std::string>& secrets, proto::Frame frame,
                         const std::string& binding) {
    frame.clear_proofs();
    return proofs_of(secrets, "outrider peer frame " + binding + frame.SerializeAsString());
}

}  // namespace

PeerTls::PeerTls(const config::ControlSettings& settings, std::shared_ptr<const tls::Identity> certificates)
    : mode(settings.tls),
      identity(std::move(certificates)),
      peers(settings.peers),
      secrets(settings.secrets),
      keys(peer_keys(secrets)),
      allow_anonymous(settings.allow_anonymous) {}

void PeerTls::set_secrets(const std::vector<std::string>& next) {
    secrets = next;
    keys = peer_keys(secrets);
}

PeerTls::Channel PeerTls::channel_of(const tls::Session* session) {
    if (session == nullptr) return {};
    if (session->peer_has_key()) return {.shown = Shown::kKey};
    return {.shown = Shown::kCertificate, .binding = session->channel_binding()};
}

tls::Options PeerTls::to_accept() const {
    // Peers need a certificate even where clients need none.
    if (!tls::accepts_plain_text(mode))
        return {.mode = tls::Mode::kMutual, .identity = identity, .offer = tls::Offer::kNone};
    const bool secret_only = mode == tls::Mode::kOff && !keys.empty();
    return {.mode = secret_only ? tls::Mode::kSecret : mode,
            .identity = identity,
            .offer = tls::Offer::kNone,
            .keys = keys};
}

std::vector<tls::Options> PeerTls::to_dial(const config::HostPort& peer) const {
    std::vector<tls::Options> ways;
    if (mode != tls::Mode::kOff) {
        ways.push_back({.mode = tls::Mode::kMutual,
                        .identity = identity,
                        .offer = tls::Offer::kNone,
                        .server_name = dns_name(peer),
                        .to_member = true});
    }
    if (!tls::accepts_plain_text(mode)) return ways;

    for (const tls::PresharedKey& key : keys)
        ways.push_back({.mode = tls::Mode::kSecret, .offer = tls::Offer::kNone, .keys = {key}});
    if (keys.empty()) ways.push_back({.mode = tls::Mode::kOff});
    return ways;
}

void PeerTls::sign(proto::Frame& frame, const Channel& channel) const {
    if (!channel.binding.empty()) frame.set_proofs(frame_proofs(secrets, frame, channel.binding));
}

bool PeerTls::accepts(const proto::Frame& frame, const Channel& channel) const {
    if (secrets.empty() || channel.shown == Shown::kKey) return true;
    const bool proven = !channel.binding.empty() &&
                        share_a_proof(frame.proofs(), frame_proofs(secrets, frame, channel.binding));
    return proven || allow_anonymous;
}

std::string PeerTls::dns_name(const config::HostPort& peer) const {
    if (!is_ip_literal(peer.host)) return peer.host;
    const auto it = std::ranges::find_if(peers, [&](const auto& entry) { return entry.second == peer; });
    return it != peers.end() ? it->first : std::string();
}

std::string peer_failure_text(tls::Failure failure, bool offered_key) {
    if (offered_key && failure.kind == tls::FailureKind::kAlert) return kPeerSecretDiffers;
    if (offered_key && failure.kind == tls::FailureKind::kClosed) {
        return "the peer closed the connection during the TLS handshake. If it has no secret, give both a "
               "common control.secret";
    }
    return std::string("TLS: ") + failure.reason;
}

}  // namespace outrider::node
