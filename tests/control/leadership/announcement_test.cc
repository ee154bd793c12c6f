#include "control/leadership/announcement.h"

#include <gtest/gtest.h>
#include <nlohmann/json.hpp>

#include "control/leadership/lease_record.h"
#include "control/leadership/wire.h"

namespace outrider::leadership::announcement_test {
namespace {

using namespace std::chrono_literals;

const std::string kLongest = announce_secrets(std::vector<std::string>{"a", "b", "c", "d"});

TEST(Announcement, FitsIntoTheProposeOfTheLargestGroup) {
    Message propose;
    propose.kind = Message::Kind::kPropose;
    propose.group = propose.from = std::string(kNameBytesMax, 'n');
    propose.boot = ~0ULL;
    propose.members.assign(kMembersBytesMax, 'm');
    propose.lease = 60s;
    propose.ballot = Ballot{1} << 40;
    propose.token = kTokenMax;
    propose.host = "fd00:1111:2222:3333:4444:5555:6666:7777";
    propose.port = 65535;
    propose.asked_at = Instant::max();
    propose.renews = true;
    propose.announcement = kLongest;
    propose.previous = ~0ULL;
    propose.settled = true;
    EXPECT_EQ(decode(encode(propose)).value().announcement, kLongest);
}

TEST(Announcement, TravelsInAMembersStatus) {
    MemberStatus status;
    status.reach.announcement = kLongest;
    EXPECT_EQ(status_from_json(status_to_json(status)).value().reach.announcement, kLongest);
}

TEST(Announcement, InALeaseBelongsToTheHolderThatWroteIt) {
    const LeaseRecord record{
        .uid = "u", .version = "1", .holder = holder_identity("a", 1), .announcement = kLongest};
    nlohmann::json lease = nlohmann::json::parse(encode_lease(record, "ledger"));
    EXPECT_EQ(decode_lease(lease).value().announcement, kLongest);

    lease["spec"]["holderIdentity"] = holder_identity("a", 2);
    EXPECT_EQ(decode_lease(lease).value().announcement, "") << "a predecessor's announcement was used";
}

}  // namespace
}  // namespace outrider::leadership::announcement_test
