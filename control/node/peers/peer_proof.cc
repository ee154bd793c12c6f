#include "control/node/peers/peer_proof.h"

#include <fmt/format.h>
#include <openssl/rand.h>

#include "base/check.h"
#include "base/sha256.h"

namespace outrider::node {

constexpr int kNonceBytes = 16;

PeerProof::PeerProof(const std::vector<std::string>& secrets, bool allow_anonymous, bool dials)
    : secrets_(secrets), allow_anonymous_(allow_anonymous), dials_(dials), own_nonce_(kNonceBytes, '\0') {
    require(RAND_bytes(reinterpret_cast<unsigned char*>(own_nonce_.data()), kNonceBytes) == 1,
            "the system gives random bytes");
}

std::string PeerProof::proofs(const proto::Frame& frame, bool of_dialler) const {
    const std::string nonces = dials_ ? own_nonce_ + other_nonce_ : other_nonce_ + own_nonce_;
    return proofs_of(secrets_, fmt::format("outrider quorum peer {} {} {} {}", of_dialler,
                                           static_cast<int>(frame.body_case()), frame.hello().to(), nonces));
}

void PeerProof::sign(proto::Frame& frame) const {
    if (secrets_.empty()) return;
    frame.set_nonce(own_nonce_);
    // A stranger that dials gets no proof against which to test guesses.
    const bool proofs_are_due = dials_ ? !other_nonce_.empty() : proven_;
    if (proofs_are_due) frame.set_proofs(proofs(frame, dials_));
}

PeerProof::Step PeerProof::check(const proto::Frame& frame) {
    if (secrets_.empty()) return Step::kAccept;
    if (other_nonce_.empty() && frame.nonce().size() == own_nonce_.size()) {
        other_nonce_ = frame.nonce();
        return Step::kAnswerNonce;
    }
    proven_ = share_a_proof(frame.proofs(), proofs(frame, !dials_));
    return proven_ || allow_anonymous_ ? Step::kAccept : Step::kRefuse;
}

}  // namespace outrider::node
