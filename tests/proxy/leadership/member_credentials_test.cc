#include "proxy/leadership/member_credentials.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <gtest/gtest.h>

#include "base/contains.h"

namespace outrider::proxy::member_credentials_test {
namespace {

const std::string kOld(32, 's'), kNew(32, 'n'), kOther(32, 'o');

MemberCredentials credentials(std::vector<std::string> secrets, const std::string& group = "ledger",
                              tls::Mode mode = tls::Mode::kSecret) {
    config::LeadershipSettings settings;
    settings.name = group;
    settings.secrets = std::move(secrets);
    settings.tls = mode;
    return MemberCredentials(settings);
}

std::optional<MemberEndpoint> reach(const MemberCredentials& from, const std::string& announcement) {
    return from.endpoint_of({.name = "a", .host = "", .announcement = announcement}, {"10.0.0.1", 80});
}

bool connects(const MemberCredentials& from, const MemberCredentials& to, const std::string& name = "a") {
    return contains(to.accepted_keys(name), reach(from, to.announcement()).value().key.value());
}

// The expected values are HMAC-SHA256 of "outrider announcement", "outrider member tls identity ledger a" and
// "outrider member tls key ledger a". Members of other releases compute the same.
TEST(MemberCredentials, DerivationsArePartOfTheProtocol) {
    for (const std::string& secret : {kOld, kOld + "\n"}) {
        const MemberCredentials member = credentials({secret});
        EXPECT_EQ(member.announcement(), "4c01bf");
        const tls::PresharedKey key = member.accepted_keys("a").at(0);
        EXPECT_EQ(key.identity,
                  "outrider-member-f1764da567a25558bae0a168e7bc5b4ec69bd450873547e83e749e6c3756b490");
        EXPECT_EQ(fmt::format("{:02x}", fmt::join(key.key, "")),
                  "1fecfc130f600cf2e76a76f6bbf15db5f17fd57894e6883d3df2408f6862026c");
    }
}

TEST(MemberCredentials, OneCommonSecretIsEnoughInAnyPosition) {
    EXPECT_TRUE(connects(credentials({kOld, kNew}), credentials({kNew})));
    EXPECT_TRUE(connects(credentials({kNew}), credentials({kOld, kNew})));
    EXPECT_TRUE(connects(credentials({kOther, kNew}), credentials({kOld, kNew})));
}

TEST(MemberCredentials, AKeyFitsOneMemberOfOneGroup) {
    EXPECT_FALSE(connects(credentials({kOld}), credentials({kOld}), "b"));
    EXPECT_FALSE(connects(credentials({kOld}), credentials({kOld}, "mail")));
}

TEST(MemberCredentials, NeitherAMismatchNorAnUnknownAnnouncementLeadsToPlainText) {
    EXPECT_FALSE(connects(credentials({kOld}), credentials({kNew})));
    EXPECT_TRUE(reach(credentials({kOld}), "?").value().key);
    EXPECT_TRUE(reach(credentials({kOld}), "").value().key);
    EXPECT_FALSE(reach(credentials({}), credentials({kOld}).announcement()));
}

TEST(MemberCredentials, EitherMemberCanAskForPlainText) {
    const MemberCredentials off = credentials({kOld}, "ledger", tls::Mode::kOff);
    const MemberEndpoint plain{.address = {"10.0.0.1", 80}};
    EXPECT_EQ(reach(credentials({kOld}), off.announcement()), plain);
    EXPECT_EQ(reach(off, credentials({kOld}).announcement()), plain);
}

TEST(MemberCredentials, FollowsTheSecretOfALease) {
    MemberCredentials member = credentials({});
    EXPECT_TRUE(member.accepted_keys("a").empty());
    for (const std::string& secret : {kOld, kNew}) {
        EXPECT_TRUE(member.use_shared_secret(secret));
        EXPECT_FALSE(member.use_shared_secret(secret));
        EXPECT_FALSE(member.use_shared_secret(""));
        EXPECT_TRUE(connects(credentials({secret}), member));
    }
    EXPECT_FALSE(connects(credentials({kOld}), member));
}

}  // namespace
}  // namespace outrider::proxy::member_credentials_test
