// Lets both ends of a connection between nodes prove that they know a common `secret`.
//
//   dialler:  its first frame, with a nonce       acceptor: a frame with only a nonce
//   dialler:  the same frame, with proofs         acceptor: its response, with proofs
//
// A proof covers both nonces, the sender's role, the kind of frame and the dialled node. So a proof is
// useless on any other connection. A node without a secret ignores the nonce, and responds at once.
#pragma once

#include <string>
#include <vector>

#include "control/node/environment/wire.h"

namespace outrider::node {

inline constexpr const char* kPeerSecretDiffers =
    "the quorum's secret is missing or wrong at one of the two nodes: give both a common control.secret";

class PeerProof {
  public:
    enum class Step : std::uint8_t {
        // The frame may be processed.
        kAccept,
        // The frame brought the other end's nonce. Send the next frame of the exchange above.
        kAnswerNonce,
        // The other end did not prove a common secret.
        kRefuse,
    };

    // `secrets` must outlive this object. With `allow_anonymous`, a peer without a valid proof is accepted
    // too. `dials` is true at the end that opened the connection.
    PeerProof(const std::vector<std::string>& secrets, bool allow_anonymous, bool dials);

    // Adds this end's nonce to an outgoing handshake frame, and its proofs once they are due.
    void sign(proto::Frame& frame) const;

    // Checks an incoming handshake frame, and returns what to do next. Without secrets, it
    // accepts every frame.
    Step check(const proto::Frame& frame);

  private:
    std::string proofs(const proto::Frame& frame, bool of_dialler) const;

    const std::vector<std::string>& secrets_;
    const bool allow_anonymous_;
    const bool dials_;
    bool proven_ = false;
    std::string own_nonce_;
    std::string other_nonce_;
};

}  // namespace outrider::node
