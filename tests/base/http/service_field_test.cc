#include "base/http/service_field.h"

#include <gtest/gtest.h>

#include "base/http/stored_head.h"

namespace outrider::http::service_field_test {
namespace {

using Match = NamedService::Match;

// Returns the result and the remaining headers.
std::pair<NamedService, std::string> take(const std::string& fields, std::string_view own_service) {
    const std::string text = "\r\n" + fields;
    StoredHead kept;
    EXPECT_TRUE(kept.parse(text, 200));
    RequestHead head;
    static_cast<Head&>(head) = kept.head();
    const NamedService named = take_named_service(head, own_service);
    return {named, serialize_head(kept.head()).substr(2)};
}

bool refuses(int status, const std::string& fields) {
    const std::string text = "\r\n" + fields;
    StoredHead kept;
    return kept.parse(text, status) && is_service_refusal(kept.head());
}

TEST(ServiceField, EveryLineMustNameTheOwnService) {
    const std::string ledger = "Outrider-Service: ledger\r\n";
    const std::string mail = "outrider-service: mail\r\n";
    EXPECT_EQ(take("Outrider-Key: 1\r\n", "ledger").first.match, Match::kUnnamed);
    EXPECT_EQ(take(ledger + ledger, "ledger").first.match, Match::kOwn);
    for (const std::string& fields : {mail, mail + ledger, ledger + mail})
        EXPECT_EQ(take(fields, "ledger").first.match, Match::kOther) << fields;
    EXPECT_EQ(take(ledger, "Ledger").first.match, Match::kOther);
}

TEST(ServiceField, SidecarWithoutAServiceNeverMatches) {
    EXPECT_EQ(take("Outrider-Service: ledger\r\n", "").first.match, Match::kOther);
    EXPECT_EQ(take("Outrider-Service: \r\n", "").first.match, Match::kOther);
}

TEST(ServiceField, OnlyTheNamedServiceConfirmsAndBothHeadersAreDropped) {
    const std::string fields = "Outrider-Go-Ahead: ?1\r\nOutrider-Key: 1\r\nOutrider-Service: ledger\r\n";
    EXPECT_TRUE(take(fields, "ledger").first.wants_go_ahead);
    EXPECT_FALSE(take(fields, "mail").first.wants_go_ahead);
    EXPECT_FALSE(take("Outrider-Go-Ahead: ?1\r\n", "ledger").first.wants_go_ahead);
    EXPECT_EQ(take(fields, "ledger").second, "Outrider-Key: 1\r\n");
}

TEST(ServiceField, ForwardedResponseIsNotARefusal) {
    const std::string refused = "Outrider-Service: refused\r\n";
    EXPECT_TRUE(refuses(421, refused));
    EXPECT_FALSE(refuses(421, refused + "Via: 1.1 ledger-0\r\n"));
    EXPECT_TRUE(refuses(400, refused));
    EXPECT_FALSE(refuses(400, refused + "Via: 1.1 ledger-0\r\n"));
    EXPECT_FALSE(refuses(200, refused));
    EXPECT_FALSE(refuses(421, ""));
    EXPECT_FALSE(refuses(421, "Outrider-Service: ledger\r\n"));
}

}  // namespace
}  // namespace outrider::http::service_field_test
