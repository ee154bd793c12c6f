// Tests single rounds without a disk: their replies, their records, and the effects of a failed write.
#include "filters/idempotency/stores/local/rounds.h"

#include <set>
#include <string>

#include <gtest/gtest.h>

namespace outrider::idempotency::local_rounds_test {
namespace {
using namespace std::chrono_literals;

constexpr Instant kStart{1000s};

Digest digest(int number) {
    return key_digest({}, "rounds", std::to_string(number));
}

std::shared_ptr<const StoredResponse> response(std::string body) {
    return std::make_shared<const StoredResponse>(StoredResponse{"h: v\r\n", std::move(body)});
}

class LocalRoundsTest : public testing::Test {
  protected:
    RoundLimits limits_{.waiting_max = 3};
    LocalRounds rounds_{limits_, ClockAnchor{kStart, {1'700'000'000'000'000}}, 7};
    IdempotencyPolicy policy_{.ttl = 60s, .attempt = 5s, .wait_timeout = 10s};
    Instant now_ = kStart;
    std::uint64_t position_ = 1;
    std::vector<Reply> replies_;
    std::size_t steps_ = 0;

    void ask(std::uint32_t slot, int key, std::uint32_t client = 1) {
        const KeyLabel label{"payments", "order-" + std::to_string(key), "id"};
        rounds_.apply(
            {{client, slot},
             ClaimCommand{{digest(key), digest(1000), digest(key), {}, label}, policy_, {slot + 1}, now_}});
    }
    // All keys that are claimed this way belong to the same operation.
    void ask_with_credentials(std::uint32_t slot, int key) {
        rounds_.apply(
            {{1, slot}, ClaimCommand{{digest(key), digest(1000), digest(2000)}, policy_, {slot + 1}, now_}});
    }
    void tell(std::uint32_t slot, int key, const Owner& owner, Report report) {
        rounds_.apply({{1, slot}, SettleCommand{digest(key), owner, std::move(report)}});
    }
    void commit() {
        const std::size_t count = rounds_.records().size();
        rounds_.committed(position_);
        position_ += count;
        take();
    }
    void fail(bool maybe_written = false) {
        rounds_.failed(maybe_written);
        take();
    }
    void take() {
        replies_.clear();
        rounds_.take_replies(replies_);
    }
    const Reply* reply_to(std::uint32_t slot, std::uint32_t client = 1) {
        for (const Reply& reply : replies_)
            if (reply.ticket == Ticket{client, slot}) return &reply;
        return nullptr;
    }
    // Returns null if there is no reply, or if its result is not a V.
    template <typename V>
    const V* result(std::uint32_t slot, std::uint32_t client = 1) {
        const Reply* reply = reply_to(slot, client);
        if (reply == nullptr) return nullptr;
        const auto* result = std::get_if<ClaimResult>(&reply->what);
        return result != nullptr ? std::get_if<V>(result) : nullptr;
    }
    // Returns the client-supplied keys of a complete listing, and counts the listing's steps.
    std::multiset<std::string> list(KeyQuery query) {
        std::multiset<std::string> keys;
        steps_ = 0;
        do {
            const KeyPage page = rounds_.list(query, now_).value();
            EXPECT_LT(page.keys.size(), LocalRounds::kPageKeys + 16);
            for (const KeyView& view : page.keys)
                keys.insert(view.label.key);
            query.cursor = page.cursor;
            ++steps_;
        } while (!query.cursor.empty());
        return keys;
    }
    Owner claim(std::uint32_t slot, int key) {
        rounds_.begin(now_);
        ask(slot, key);
        commit();
        const auto* forward = result<Forward>(slot);
        EXPECT_NE(forward, nullptr);
        return forward != nullptr ? forward->owner : Owner{};
    }
};

TEST_F(LocalRoundsTest, AfterAReleaseOneDuplicateIsExecutedWhateverItsCredentials) {
    rounds_.begin(now_);
    const int keys[] = {1, 2, 1, 2};
    for (std::uint32_t slot = 0; slot < 4; ++slot)
        ask_with_credentials(slot, keys[slot]);
    commit();
    ASSERT_EQ(replies_.size(), 1u);
    tell(0, 1, result<Forward>(0)->owner, Released{});
    commit();
    ASSERT_EQ(replies_.size(), 2u);
    ASSERT_NE(result<Forward>(1), nullptr);
    tell(1, 2, result<Forward>(1)->owner, Completed{{201, response("made")}});
    commit();
    EXPECT_NE(result<OtherCredentials>(2), nullptr);
    EXPECT_NE(result<Replay>(3), nullptr);
}

TEST_F(LocalRoundsTest, AClaimIsWrittenAndADuplicateInTheSameRoundWaits) {
    rounds_.begin(now_);
    ask(0, 1);
    ask(1, 1);
    EXPECT_EQ(rounds_.records().size(), 1u);
    commit();
    EXPECT_NE(result<Forward>(0), nullptr);
    EXPECT_EQ(reply_to(1), nullptr);
    EXPECT_EQ(replies_.size(), 1u);
}

TEST_F(LocalRoundsTest, ResponseReachesWaitersInOneRoundWithTheirWaitTime) {
    const Owner owner = claim(0, 1);
    rounds_.begin(now_);
    ask(1, 1);
    ask(2, 1, 2);
    commit();
    EXPECT_TRUE(replies_.empty());
    now_ += 2s;
    rounds_.begin(now_);
    tell(0, 1, owner, Completed{{201, response("made")}});
    EXPECT_EQ(rounds_.records().size(), 1u);
    commit();
    ASSERT_NE(reply_to(0), nullptr);
    EXPECT_EQ(std::get<SettledReply>(reply_to(0)->what).settled, Settled::kRecorded);
    ASSERT_NE(result<Replay>(1), nullptr);
    ASSERT_NE(result<Replay>(2, 2), nullptr);
    EXPECT_EQ(result<Replay>(1)->response->body, "made");
    EXPECT_EQ(reply_to(1)->parked, Duration(2s));
}

TEST_F(LocalRoundsTest, AReplayWritesNothing) {
    const Owner owner = claim(0, 1);
    rounds_.begin(now_);
    tell(0, 1, owner, Completed{{200, response("x")}});
    commit();
    rounds_.begin(now_);
    ask(1, 1);
    EXPECT_TRUE(rounds_.records().empty());
    commit();
    EXPECT_NE(result<Replay>(1), nullptr);
}

TEST_F(LocalRoundsTest, AReleasePromotesTheFirstWaiter) {
    const Owner owner = claim(0, 1);
    rounds_.begin(now_);
    ask(1, 1);
    ask(2, 1);
    commit();
    rounds_.begin(now_);
    tell(0, 1, owner, Released{});
    ask(3, 1);
    commit();
    EXPECT_NE(result<Forward>(1), nullptr);
    EXPECT_EQ(reply_to(2), nullptr);
    EXPECT_EQ(reply_to(3), nullptr);
    rounds_.begin(now_);
    tell(1, 1, result<Forward>(1) != nullptr ? result<Forward>(1)->owner : Owner{}, Released{});
    commit();
    EXPECT_NE(result<Forward>(2), nullptr) << "in the order of arrival";
}

TEST_F(LocalRoundsTest, AnUnwrittenClaimIsNotForwarded) {
    rounds_.begin(now_);
    ask(0, 1);
    ask(1, 1);
    ask(2, 2);
    fail();
    EXPECT_NE(result<StoreFailed>(0), nullptr);
    EXPECT_NE(result<StoreFailed>(1), nullptr) << "who waited for it";
    EXPECT_NE(result<StoreFailed>(2), nullptr);
    EXPECT_EQ(rounds_.inspect(digest(1), now_).phase, KeyPhase::kAbsent);
    EXPECT_EQ(rounds_.unwritten(), 0u) << "what is not in the log need not be voided";
    claim(3, 1);
}

TEST_F(LocalRoundsTest, AClaimThatMayBeInTheLogIsVoidedLater) {
    rounds_.begin(now_);
    ask(0, 1);
    fail(true);
    EXPECT_FALSE(rounds_.rewrite(now_, 0)) << "not at once";
    ASSERT_TRUE(rounds_.rewrite_due().has_value());
    ASSERT_TRUE(rounds_.rewrite(*rounds_.rewrite_due(), 0));
    ASSERT_EQ(rounds_.records().size(), 1u);
    const auto record = decode_record(rounds_.records()[0]);
    ASSERT_TRUE(record.ok());
    EXPECT_TRUE(std::holds_alternative<ReleasedRecord>(*record));
    commit();
    EXPECT_FALSE(rounds_.rewrite_due().has_value());
}

TEST_F(LocalRoundsTest, AResponseThatCouldNotBeWrittenIsReportedAndWrittenLater) {
    const Owner owner = claim(0, 1);
    rounds_.begin(now_);
    tell(0, 1, owner, Completed{{200, response("kept")}});
    fail();
    ASSERT_NE(reply_to(0), nullptr);
    EXPECT_FALSE(std::get<SettledReply>(reply_to(0)->what).durable);
    // The first rewrite fails too, and the second one succeeds.
    for (const bool works : {false, true}) {
        now_ += 1s;
        ASSERT_TRUE(rounds_.rewrite(now_, 0));
        const auto record = decode_record(rounds_.records().at(0));
        ASSERT_TRUE(record.ok());
        ASSERT_TRUE(std::holds_alternative<DoneRecord>(*record));
        EXPECT_EQ(std::get<DoneRecord>(*record).response->body, "kept");
        works ? commit() : fail();
    }
    EXPECT_EQ(rounds_.unwritten(), 0u);
}

TEST_F(LocalRoundsTest, WaitingEndsAtItsTimeout) {
    policy_.attempt = 100s;
    claim(0, 1);
    rounds_.begin(now_);
    ask(1, 1);
    commit();
    ASSERT_EQ(rounds_.next_due(), now_ + 10s);
    now_ += 10s;
    rounds_.begin(now_);
    commit();
    ASSERT_NE(result<Conflict>(1), nullptr);
    EXPECT_EQ(result<Conflict>(1)->why, ConflictReason::kWaitedTooLong);
}

TEST_F(LocalRoundsTest, LeaseExpiryWakesWaiters) {
    claim(0, 1);
    rounds_.begin(now_);
    ask(1, 1);
    commit();
    ASSERT_EQ(rounds_.next_due(), now_ + 5s);
    now_ += 5s;
    rounds_.begin(now_);
    EXPECT_TRUE(rounds_.records().empty());
    commit();
    ASSERT_NE(result<OutcomeUnknown>(1), nullptr);
}

TEST_F(LocalRoundsTest, AWaiterThatLeavesGetsOneReplyAndFreesItsSlot) {
    const Owner owner = claim(0, 1);
    rounds_.begin(now_);
    for (std::uint32_t slot = 1; slot <= 4; ++slot)
        ask(slot, 1);
    commit();
    ASSERT_NE(result<Conflict>(4), nullptr) << "three may wait";
    EXPECT_EQ(result<Conflict>(4)->why, ConflictReason::kInFlight);
    rounds_.begin(now_);
    rounds_.apply({{1, 2}, CancelCommand{}});
    rounds_.apply({{1, 2}, CancelCommand{}});
    ask(4, 1);
    commit();
    EXPECT_NE(result<Conflict>(2), nullptr);
    EXPECT_EQ(replies_.size(), 1u);
    rounds_.begin(now_);
    tell(0, 1, owner, Completed{{200, response("x")}});
    commit();
    EXPECT_EQ(replies_.size(), 4u);
    EXPECT_EQ(reply_to(2), nullptr);
}

TEST_F(LocalRoundsTest, AClientThatIsGoneWaitsForNothing) {
    const Owner owner = claim(0, 1);
    rounds_.begin(now_);
    ask(1, 1, 2);
    ask(2, 1, 3);
    rounds_.apply({{2, 0}, ClientGone{}});
    commit();
    rounds_.begin(now_);
    tell(0, 1, owner, Aborted{});
    commit();
    EXPECT_EQ(reply_to(1, 2), nullptr);
    EXPECT_NE(reply_to(2, 3), nullptr);
}

TEST_F(LocalRoundsTest, OversizedResponseCompletesTheKeyWithoutBeingStored) {
    const Owner owner = claim(0, 1);
    rounds_.begin(now_);
    tell(0, 1, owner, Completed{{200, response(std::string(std::size_t{16} << 20, 'x'))}});
    EXPECT_LT(rounds_.records().at(0).size(), 1000u);
    commit();
    EXPECT_EQ(std::get<SettledReply>(reply_to(0)->what).settled, Settled::kRecordedWithoutResponse);
}

TEST_F(LocalRoundsTest, KeysAtTheLogsBeginningCanBeMoved) {
    claim(0, 1);
    claim(1, 2);
    claim(2, 3);
    EXPECT_EQ(rounds_.low_water(), 1u);
    ASSERT_TRUE(rounds_.rewrite(now_, 300));  // moves two of the keys
    EXPECT_EQ(rounds_.records().size(), 2u);
    commit();
    EXPECT_EQ(rounds_.low_water(), 3u);
    now_ += 61s;
    rounds_.begin(now_);
    commit();
    EXPECT_EQ(rounds_.low_water(), std::nullopt);
}

TEST_F(LocalRoundsTest, InspectReportsTheKeyState) {
    EXPECT_EQ(rounds_.inspect(digest(1), now_).phase, KeyPhase::kAbsent);
    policy_.lease = 1s;  // only shared stores use it
    const Owner owner = claim(0, 1);
    KeyView view = rounds_.inspect(digest(1), now_ + 4s);
    EXPECT_EQ(view.id, digest(1));
    EXPECT_EQ(view.label, (KeyLabel{"payments", "order-1", "id"}));
    EXPECT_EQ(view.phase, KeyPhase::kInFlight);
    EXPECT_EQ(view.attempt_end.unix_micros - view.claimed.unix_micros, 5'000'000);
    EXPECT_EQ(rounds_.inspect(digest(1), now_ + 5s).why, UnknownReason::kLeasePassed);
    tell(0, 1, owner, Completed{{204, response("")}});
    commit();
    view = rounds_.inspect(digest(1), now_);
    EXPECT_EQ(view.phase, KeyPhase::kDone);
    EXPECT_EQ(view.status, 204);
    EXPECT_EQ(view.expires.unix_micros - view.claimed.unix_micros, 60'000'000);
}

TEST_F(LocalRoundsTest, AReexecutionIsParkedUntilTheEndOfTheAttempt) {
    policy_.on_lost_owner = OnLostOwner::kReexecute;
    tell(0, 1, claim(0, 1), Aborted{});
    ask(1, 1);
    commit();
    EXPECT_EQ(reply_to(1), nullptr);
    ASSERT_EQ(rounds_.next_due(), now_ + 5s);
    rounds_.begin(now_ += 5s);
    commit();
    ASSERT_NE(result<Forward>(1), nullptr);
    EXPECT_TRUE(result<Forward>(1)->reexecution);
    EXPECT_EQ(rounds_.inspect(digest(1), now_).label.key, "order-1");
}

TEST_F(LocalRoundsTest, AResolutionWakesAParkedReexecution) {
    policy_.on_lost_owner = OnLostOwner::kReexecute;
    tell(0, 1, claim(0, 1), Aborted{});
    ask(1, 1);
    commit();
    ASSERT_EQ(rounds_.propose(digest(1), Resolution::kExecuted), Resolved::kResolved);
    commit();
    rounds_.resolve(digest(1), Resolution::kExecuted);
    commit();
    ASSERT_NE(result<Conflict>(1), nullptr);
    EXPECT_EQ(result<Conflict>(1)->why, ConflictReason::kDoneNotReplayable);
}

TEST_F(LocalRoundsTest, AListingComesInBoundedStepsAndFindsUnknownOutcomeKeysWithoutAScan) {
    constexpr int kKeys = 9000;
    std::multiset<std::string> unknown;
    for (int key = 0; key < kKeys; ++key) {
        const bool cut = key % 8 == 0;
        tell(1, key, claim(0, key), cut ? Report(Aborted{}) : Completed{{200, nullptr}});
        if (cut) unknown.insert("order-" + std::to_string(key));
    }
    commit();
    EXPECT_EQ(list({KeyPhase::kUnknown, {}, {}}), unknown);
    EXPECT_EQ(steps_, 2u);
    EXPECT_EQ(list({{}, "order-7", {}}), std::multiset<std::string>{"order-7"});
    EXPECT_EQ(steps_, 9u);
    EXPECT_EQ(list({KeyPhase::kUnknown, "order-8", {}}).size(), 1u);
    EXPECT_EQ(list({KeyPhase::kUnknown, "order-7", {}}).size(), 0u);
    EXPECT_EQ(list({KeyPhase::kDone, {}, {}}).size(), kKeys - unknown.size());
    EXPECT_EQ(list({}).size(), std::size_t{kKeys});
    now_ += 60s;
    EXPECT_EQ(list({}).size(), 0u) << "expired keys are absent before they are removed";
}

TEST_F(LocalRoundsTest, AnInvalidCursorIsAnError) {
    for (const char* cursor : {"x", "1", "1-", "-1", "1-2-3", "1-99999999999999999999999"}) {
        EXPECT_FALSE(rounds_.list({{}, {}, cursor}, now_).ok()) << cursor;
        EXPECT_FALSE(rounds_.list({KeyPhase::kUnknown, {}, cursor}, now_).ok()) << cursor;
    }
}

}  // namespace
}  // namespace outrider::idempotency::local_rounds_test
