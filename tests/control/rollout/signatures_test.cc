// Spells out the statements that an operator signs. A field that a statement omits can be changed by anyone
// who can write to the control plane. Other releases verify the same statements, so never adapt them to the
// code.
#include "control/rollout/signatures.h"

#include <gtest/gtest.h>

#include "base/ed25519.h"

namespace outrider::rollout::signatures_test {
namespace {

class Signatures : public testing::Test {
  protected:
    const std::string private_key_ = ed25519::new_private_key();
    const Lines public_keys_{ed25519::public_key_of(private_key_)};
    const Keys keys_{.prefix = "outrider/", .service = "shop"};
    const VersionId id_{.number = 12, .sha256 = "abc"};
};

TEST_F(Signatures, ACanaryPhaseHasAFixedStatement) {
    for (const bool canary_phase : {true, false}) {
        // The structured binding stops compiling when Next gains a field. Decide then whether to sign it.
        Next next;
        auto& [id, by, file, has_canary_phase, canaries, others, allow, signature] = next;
        id = id_;
        has_canary_phase = canary_phase;
        canaries = {"a", "b"};
        allow = {"scope"};
        signature = ed25519::sign(private_key_,
                                  std::string("18:outrider rollout 15:trial9:outrider/4:shop2:123:abc") +
                                      (canary_phase ? "19:0:" : "22:3:now") + "6:1:a1:b7:5:scope");
        EXPECT_EQ(sign_canary_phase(private_key_, keys_, next), signature) << "the statement changed";
        EXPECT_TRUE(is_signed(public_keys_, keys_, next));
    }
}

TEST_F(Signatures, ACommitHasAFixedStatement) {
    const std::string at = "2027-01-04T12:00:00Z";
    const std::string signature =
        at + "/" +
        ed25519::sign(private_key_, "18:outrider rollout 16:commit9:outrider/4:shop2:123:abc20:" + at);
    EXPECT_EQ(sign_commit(private_key_, keys_, id_, at), signature) << "the statement changed";
    EXPECT_TRUE(is_signed(public_keys_, keys_, Current{.id = id_, .signature = signature}));
}

}  // namespace
}  // namespace outrider::rollout::signatures_test
