#include "base/tls/ticket_keys.h"

#include <gtest/gtest.h>

namespace outrider::tls::ticket_keys_test {
namespace {

WallTime minute(std::int64_t number) {
    return {(1'000'000 + number) * 60'000'000};
}

TEST(TicketKeys, AKeyIssuesTicketsForAnHourAndAcceptsThemForAnother) {
    TicketKeys keys;
    const TicketKey first = keys.current(minute(0));
    EXPECT_EQ(keys.current(minute(59)).name, first.name);

    const TicketKey second = keys.current(minute(60));
    EXPECT_NE(second.name, first.name);
    EXPECT_NE(second.cipher, first.cipher);
    EXPECT_NE(second.mac, first.mac);
    EXPECT_EQ(keys.find(first.name, minute(119)).value().cipher, first.cipher);
    EXPECT_FALSE(keys.find(first.name, minute(120)));
    EXPECT_EQ(keys.find(second.name, minute(120)).value().mac, second.mac);
}

TEST(TicketKeys, AKeyExpiresWithoutTrafficAndWhenTheClockIsSetBack) {
    for (const std::int64_t later : {120, -120}) {
        TicketKeys keys;
        const TicketKey key = keys.current(minute(0));
        EXPECT_FALSE(keys.find(key.name, minute(later))) << later;
    }
}

TEST(TicketKeys, AWorkerWhoseTimeLagsUsesTheSameKey) {
    TicketKeys keys;
    const TicketKey key = keys.current(minute(1));
    EXPECT_EQ(keys.current(minute(0)).name, key.name);
}

TEST(TicketKeys, TheKeyOfAnotherCertificateIsUnknown) {
    TicketKeys own;
    TicketKeys other;
    EXPECT_FALSE(own.find(other.current(minute(0)).name, minute(0)));
}

}  // namespace
}  // namespace outrider::tls::ticket_keys_test
