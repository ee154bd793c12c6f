#include <deque>

#include <gtest/gtest.h>

#include "base/tls/admission.h"

namespace outrider::tls {
namespace {

using namespace std::chrono_literals;

struct Shake {
    explicit Shake(bool is_server) : ticket(*this, is_server) {}
    Admission<Shake>::Ticket ticket;
};

class TlsAdmission : public testing::Test {
  protected:
    bool arrive(bool is_server = true) {
        return admission.enter(all.emplace_back(is_server).ticket, turn, now);
    }
    void fill() {
        for (int i = 0; i < 256; ++i)
            ASSERT_TRUE(arrive());
    }
    Shake* next() { return admission.next(turn, now).handshake; }

    Admission<Shake> admission;
    std::deque<Shake> all;
    std::uint64_t turn = 1;
    Instant now{1h};
};

TEST_F(TlsAdmission, AfterTwoMillisecondsTheRestWaitsAndBegunOnesGoFirst) {
    EXPECT_TRUE(arrive());
    admission.spent(1999us);
    EXPECT_TRUE(arrive());
    admission.spent(1us);
    EXPECT_FALSE(arrive());
    EXPECT_FALSE(admission.enter(all[0].ticket, turn, now));
    EXPECT_EQ(next(), nullptr);
    ++turn;
    EXPECT_FALSE(arrive()) << "a new handshake cannot jump the queue";
    EXPECT_EQ(next(), &all[0]);
    admission.spent(1s);
    EXPECT_EQ(next(), nullptr);
    ++turn;
    admission.leave(all[2].ticket, false);
    EXPECT_EQ(next(), &all[3]);
    EXPECT_FALSE(admission.due());
}

TEST_F(TlsAdmission, ABurstWaitsForPlacesButOurOwnConnectionsDoNot) {
    fill();
    EXPECT_FALSE(arrive());
    EXPECT_TRUE(arrive(false));
    now += 999ms;
    EXPECT_EQ(next(), nullptr);
    admission.leave(all[7].ticket, true);
    EXPECT_EQ(next(), &all[256]);
}

TEST_F(TlsAdmission, AFloodLosesItsOldestAndShortensTheGrace) {
    fill();
    now += 1s;
    for (std::size_t i = 0; i < 256; ++i) {
        ASSERT_FALSE(arrive());
        const auto first = admission.next(turn, now);
        ASSERT_TRUE(first.evicted);
        ASSERT_EQ(first.handshake, &all[i]);
        ASSERT_EQ(next(), &all.back());
    }
    EXPECT_FALSE(arrive());
    EXPECT_TRUE(admission.due() == now + 100ms);
}

}  // namespace
}  // namespace outrider::tls
