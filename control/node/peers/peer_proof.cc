#include "control/node/peers/peer_proof.h"

#include <algorithm>

#include <fmt/format.h>
#include <openssl/crypto.h>
#include <openssl/rand.h>

#include "base/check.h"
#include "base/secret.h"
#include "base/sha256.h"

namespace outrider::node {

namespace {

constexpr int kNonceBytes = 16;

std::string digest_bytes(const Sha256::Digest& digest) {
    return {digest.begin(), digest.end()};
}

}  // namespace

PeerProof::PeerProof(const std::vector<std::string>& secrets, bool allow_anonymous, bool dials)
    : secrets_(secrets), allow_anonymous_(allow_anonymous), dials_(dials), own_nonce_(kNonceBytes, '\0') {
    require(RAND_bytes(reinterpret_cast<unsigned char*>(own_nonce_.data()), kNonceBytes) == 1,
            "the system gives random bytes");
}

std::string PeerProof::proven_text(proto::Frame frame, bool of_dialler) const {
    frame.clear_nonce();
    frame.clear_proofs();
    // Never change this text: it is an HMAC input, so nodes of different releases would reject each other.
    return fmt::format("outrider quorum handshake {} {} {}", of_dialler, nonces(), frame.SerializeAsString());
}

void PeerProof::sign(proto::Frame& frame) {
    const bool gets_mac = proofs_sent_ && !key_.empty();
    if (secrets_.empty() || gets_mac) return;
    frame.set_nonce(own_nonce_);
    // The accepting side sends its proof only after the dialing side has proved the secret. Otherwise anyone
    // could connect, obtain a proof, and use it to test guesses of the secret offline.
    const bool proofs_are_due = dials_ ? !other_nonce_.empty() : proven_;
    if (!proofs_are_due) return;
    frame.set_proofs(proofs_of(secrets_, proven_text(frame, dials_)));
    proofs_sent_ = true;
}

PeerProof::Step PeerProof::check(const proto::Frame& frame) {
    if (secrets_.empty()) return Step::kAccept;
    if (other_nonce_.empty() && frame.nonce().size() == own_nonce_.size()) {
        other_nonce_ = frame.nonce();
        return Step::kAnswerNonce;
    }

    const std::string text = proven_text(frame, !dials_);
    const auto common = std::ranges::find_if(secrets_, [&](const std::string& secret) {
        return share_a_proof(frame.proofs(), proofs_of({&secret, 1}, text));
    });
    proven_ = common != secrets_.end();
    if (proven_) {
        secrets_ = {std::string(bare_secret(*common))};
        // Never change this text: nodes of different releases would derive different keys.
        key_ = digest_bytes(hmac_sha256(secrets_.front(), "outrider quorum key " + nonces()));
    }
    return proven_ || allow_anonymous_ ? Step::kAccept : Step::kRefuse;
}

// The content is hashed first, so that a large frame need not be copied.
std::string PeerProof::mac(bool of_dialler, std::uint64_t number, std::string_view content) const {
    Sha256 hash;
    hash.add(content);
    return digest_bytes(
        hmac_sha256(key_, fmt::format("{} {} {}", of_dialler, number, digest_bytes(hash.finish()))));
}

void PeerProof::seal(const proto::Frame& frame, std::string& out) {
    const std::size_t at = out.size();
    frame.AppendToString(&out);
    // The dialer learns the key only from the acceptor's proof, so the frame that carries the proof has no
    // MAC.
    if (key_.empty() || !frame.proofs().empty()) return;
    ++sealed_;
    out += mac(dials_, sealed_, std::string_view(out).substr(at));
}

std::optional<std::string_view> PeerProof::unseal(std::string_view payload) {
    if (key_.empty()) return payload;
    if (payload.size() < Sha256::kBytes) return std::nullopt;
    const std::string_view content = payload.substr(0, payload.size() - Sha256::kBytes);
    ++unsealed_;
    const std::string expected = mac(!dials_, unsealed_, content);
    if (CRYPTO_memcmp(expected.data(), payload.data() + content.size(), expected.size()) != 0)
        return std::nullopt;
    return content;
}

}  // namespace outrider::node
