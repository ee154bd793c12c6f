#include "control/node/peers/peer_tls.h"

#include <gtest/gtest.h>

#include "base/sha256.h"
#include "base/tls/preshared_key.h"

namespace outrider::node::peer_tls_test {
namespace {

using Secrets = std::vector<std::string>;
using Modes = std::vector<tls::Mode>;
using Channel = PeerTls::Channel;

const Channel kPlain{};
const Channel kCertified{PeerTls::Shown::kCertificate, "session"};

PeerTls node_with(Secrets secrets, tls::Mode mode = tls::Mode::kOff) {
    config::ControlSettings settings;
    settings.secrets = std::move(secrets);
    settings.tls = mode;
    return {settings, nullptr};
}

Modes dialed_by(const PeerTls& node) {
    Modes modes;
    for (const tls::Options& way : node.to_dial({"core-1", 2380}))
        modes.push_back(way.mode);
    return modes;
}

proto::Frame hello_from(const PeerTls& sender, const Channel& channel = kCertified) {
    proto::Frame frame;
    frame.mutable_hello()->set_node_id(7);
    sender.sign(frame, channel);
    return frame;
}

TEST(PeerTls, ANodeWithASecretNeverDialsInPlainText) {
    using enum tls::Mode;
    PeerTls node = node_with({"a", "b"});
    node.allow_anonymous = true;
    EXPECT_EQ(dialed_by(node), (Modes{kSecret, kSecret}));
    EXPECT_EQ(dialed_by(node_with({"a"}, kOptional)), (Modes{kMutual, kSecret}));
    EXPECT_EQ(dialed_by(node_with({}, kOptional)), (Modes{kMutual, kOff}));
    EXPECT_EQ(dialed_by(node_with({})), Modes{kOff});
}

TEST(PeerTls, TheSecretDoesNotReplaceARequiredCertificate) {
    for (const tls::Mode mode : {tls::Mode::kMutual, tls::Mode::kPublic}) {
        const PeerTls node = node_with({"a"}, mode);
        EXPECT_EQ(dialed_by(node), Modes{tls::Mode::kMutual});
        EXPECT_EQ(node.to_accept().mode, tls::Mode::kMutual);
        EXPECT_TRUE(node.to_accept().keys.empty());
    }
}

TEST(PeerTls, ACertificateDoesNotReplaceTheSecret) {
    const PeerTls node = node_with({"a", "b\n"});
    EXPECT_TRUE(node.accepts(hello_from(node_with({"c", "b"})), kCertified));
    EXPECT_FALSE(node.accepts(hello_from(node_with({"c"})), kCertified));
    EXPECT_FALSE(node.accepts(hello_from(node_with({})), kCertified));

    proto::Frame changed = hello_from(node);
    changed.mutable_hello()->set_node_id(8);
    EXPECT_FALSE(node.accepts(changed, kCertified));
}

TEST(PeerTls, AProofIsUselessOnAnotherConnection) {
    const PeerTls node = node_with({"a"});
    EXPECT_FALSE(node.accepts(hello_from(node), {PeerTls::Shown::kCertificate, "another"}));
}

TEST(PeerTls, PlainTextCarriesNoProofAndPassesOnlyWithAllowAnonymous) {
    PeerTls node = node_with({"a"});
    EXPECT_EQ(hello_from(node, kPlain).proofs(), "");
    EXPECT_FALSE(node.accepts(hello_from(node), kPlain));
    node.allow_anonymous = true;
    EXPECT_TRUE(node.accepts(hello_from(node_with({})), kPlain));
}

// Nodes of other releases derive the same keys and proofs.
TEST(PeerTls, HasFixedInputs) {
    const Secrets secrets{"secret"};
    const PeerTls node = node_with(secrets);
    EXPECT_EQ(node.to_accept().keys,
              tls::preshared_keys(Secrets{proofs_of(secrets, "outrider peer secret")}));
    EXPECT_EQ(hello_from(node).proofs(), proofs_of(secrets, "outrider peer frame session\x0a\x02\x18\x07"));
}

// Clients of other releases derive the same TLS key from the control plane's secret.
TEST(PresharedKeys, HaveFixedInputs) {
    const std::vector<std::string> secrets{"secret"};
    const tls::PresharedKey key = tls::preshared_keys(secrets).at(0);
    EXPECT_EQ(key.identity, "outrider-" + proofs_of(secrets, "outrider tls identity"));
    EXPECT_EQ(key.key, hmac_sha256("secret", "outrider tls key"));
}

}  // namespace
}  // namespace outrider::node::peer_tls_test
