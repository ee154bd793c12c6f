#include "control/node/peers/peer_proof.h"

#include <gtest/gtest.h>

#include "base/sha256.h"
#include "base/tls/preshared_key.h"

namespace outrider::node::peer_proof_test {
namespace {

using Step = PeerProof::Step;

proto::Frame hello_from(PeerProof& sender) {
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

TEST_F(PeerProofs, CoverTheWholeFrame) {
    ASSERT_EQ(acceptor_.check(hello_from(dialler_)), Step::kAccept);
    proto::Frame refusal;
    refusal.mutable_reject()->set_reason("the same id");
    acceptor_.sign(refusal);
    proto::Frame forged = refusal;
    forged.mutable_reject()->set_cause(proto::Reject::LOST_LOG);
    EXPECT_EQ(dialler_.check(forged), Step::kRefuse);
    EXPECT_EQ(dialler_.check(refusal), Step::kAccept);
}

std::string ping_from(PeerProof& sender) {
    proto::Frame frame;
    frame.mutable_ping();
    std::string payload;
    sender.seal(frame, payload);
    return payload;
}

TEST_F(PeerProofs, LaterFramesCannotBeChangedReflectedSkippedOrReplayed) {
    const std::string plain = ping_from(dialler_);
    ASSERT_EQ(acceptor_.check(hello_from(dialler_)), Step::kAccept);
    ASSERT_EQ(dialler_.check(hello_from(acceptor_)), Step::kAccept);
    const std::string first = ping_from(dialler_);
    const std::string second = ping_from(dialler_);
    for (std::size_t i = 0; i < first.size(); ++i) {
        std::string changed = first;
        changed[i] ^= 1;
        EXPECT_FALSE(PeerProof(acceptor_).unseal(changed)) << i;
    }
    EXPECT_FALSE(PeerProof(acceptor_).unseal(plain));
    EXPECT_FALSE(PeerProof(acceptor_).unseal(second));
    EXPECT_FALSE(PeerProof(dialler_).unseal(first));
    EXPECT_EQ(acceptor_.unseal(first), plain);
    EXPECT_FALSE(PeerProof(acceptor_).unseal(first));
    EXPECT_EQ(acceptor_.unseal(second), plain);
    EXPECT_EQ(dialler_.unseal(ping_from(acceptor_)), plain);
}

TEST_F(PeerProofs, EachConnectionAgreesOnItsOwnKeyWhateverTheOrderOfTheSecrets) {
    PeerProof dialler({"a\n", "b\n"}, false, true);
    PeerProof acceptor({"b", "a"}, false, false);
    for (const Step step : {Step::kAnswerNonce, Step::kAccept}) {
        ASSERT_EQ(acceptor.check(hello_from(dialler)), step);
        ASSERT_EQ(dialler.check(hello_from(acceptor)), step);
    }
    const std::string ping = ping_from(dialler);
    EXPECT_TRUE(acceptor.unseal(ping));
    ASSERT_EQ(acceptor_.check(hello_from(dialler_)), Step::kAccept);
    EXPECT_FALSE(acceptor_.unseal(ping));
}

TEST_F(PeerProofs, TheOldProofWithoutMacsIsRefused) {
    PeerProof acceptor(older_, false, false);
    proto::Frame old;
    old.mutable_hello()->set_to(7);
    old.set_nonce("0123456789abcdef");
    ASSERT_EQ(acceptor.check(old), Step::kAnswerNonce);
    const std::string nonces = old.nonce() + hello_from(acceptor).nonce();
    old.set_proofs(proofs_of(older_, "outrider quorum peer true 1 7 " + nonces));
    EXPECT_EQ(acceptor.check(old), Step::kRefuse);
}

std::string bytes_of(const Sha256::Digest& digest) {
    return {digest.begin(), digest.end()};
}

// This test plays the dialing node of another release, and spells out what each HMAC covers.
TEST(PeerProof, HasFixedInputs) {
    const std::vector<std::string> secrets{"secret"};
    PeerProof acceptor(secrets, /*allow_anonymous=*/false, /*dials=*/false);
    proto::Frame hello;
    hello.mutable_hello()->set_to(7);
    const std::string unsigned_hello = hello.SerializeAsString();
    hello.set_nonce("0123456789abcdef");
    ASSERT_EQ(acceptor.check(hello), Step::kAnswerNonce);

    const std::string nonces = hello.nonce() + hello_from(acceptor).nonce();
    hello.set_proofs(proofs_of(secrets, "outrider quorum handshake true " + nonces + " " + unsigned_hello));
    ASSERT_EQ(acceptor.check(hello), Step::kAccept);
    EXPECT_EQ(hello_from(acceptor).proofs(),
              proofs_of(secrets, "outrider quorum handshake false " + nonces + " " + unsigned_hello));

    const std::string key = bytes_of(hmac_sha256("secret", "outrider quorum key " + nonces));
    Sha256 hash;
    hash.add("content");
    const std::string payload = "content" + bytes_of(hmac_sha256(key, "true 1 " + bytes_of(hash.finish())));
    EXPECT_EQ(acceptor.unseal(payload), "content");
}

// Clients of other releases derive the same TLS key from the control plane's secret.
TEST(PresharedKeys, HaveFixedInputs) {
    const std::vector<std::string> secrets{"secret"};
    const tls::PresharedKey key = tls::preshared_keys(secrets).at(0);
    EXPECT_EQ(key.identity, "outrider-" + proofs_of(secrets, "outrider tls identity"));
    EXPECT_EQ(key.key, hmac_sha256("secret", "outrider tls key"));
}

}  // namespace
}  // namespace outrider::node::peer_proof_test
