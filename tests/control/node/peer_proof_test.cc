#include "control/node/peers/peer_proof.h"

#include <gtest/gtest.h>

namespace outrider::node::peer_proof_test {
namespace {

using Step = PeerProof::Step;

proto::Frame hello_from(const PeerProof& sender) {
    proto::Frame frame;
    frame.mutable_hello()->set_to(7);
    sender.sign(frame);
    return frame;
}

// Both ends have exchanged their nonces.
class PeerProofs : public testing::Test {
  protected:
    void SetUp() override {
        ASSERT_EQ(acceptor_.check(hello_from(dialler_)), Step::kAnswerNonce);
        ASSERT_EQ(dialler_.check(hello_from(acceptor_)), Step::kAnswerNonce);
    }
    const std::vector<std::string> older_{"a", "b"};
    const std::vector<std::string> newer_{"c", "b"};
    PeerProof dialler_ = PeerProof(older_, /*allow_anonymous=*/false, /*dials=*/true);
    PeerProof acceptor_ = PeerProof(newer_, /*allow_anonymous=*/false, /*dials=*/false);
};

TEST_F(PeerProofs, NeedOneCommonSecretAndTheDiallerProvesFirst) {
    EXPECT_EQ(hello_from(acceptor_).proofs(), "");
    EXPECT_EQ(acceptor_.check(hello_from(dialler_)), Step::kAccept);
    EXPECT_EQ(dialler_.check(hello_from(acceptor_)), Step::kAccept);
}

TEST_F(PeerProofs, CannotBeReflectedReplayedOrRedirected) {
    proto::Frame frame = hello_from(dialler_);
    EXPECT_EQ(dialler_.check(frame), Step::kRefuse);
    PeerProof later(newer_, false, false);
    EXPECT_EQ(later.check(frame), Step::kAnswerNonce);
    EXPECT_EQ(later.check(frame), Step::kRefuse);
    frame.mutable_hello()->set_to(8);
    EXPECT_EQ(acceptor_.check(frame), Step::kRefuse);
}

}  // namespace
}  // namespace outrider::node::peer_proof_test
