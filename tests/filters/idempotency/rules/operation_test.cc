// Tests one operation that is stored under several keys: the same request with the same idempotency key, sent
// with different credentials.
#include <string>
#include <vector>

#include <gtest/gtest.h>

#include "filters/idempotency/rules/not_executed.h"
#include "filters/idempotency/rules/table.h"

namespace outrider::idempotency::idempotency_operation_test {
namespace {
using namespace std::chrono_literals;

const Instant t0{1000s};
const ClockAnchor kAnchor{t0, {1'700'000'000'000'000}};

Digest digest_of(const std::string& name) {
    return key_digest({}, "test", name);
}

KeyedRequest from(const std::string& sender, const std::string& body = "pay",
                  const std::string& partition = "") {
    return {digest_of(sender), digest_of(body),
            operation_digest(digest_of("key"), digest_of(body), partition)};
}

class Operations : public testing::Test {
  protected:
    template <typename V>
    bool gets(const KeyedRequest& request) {
        last_ = table_->claim({request, {++tokens_}, now_, now_}, policy_);
        write(last_.persist);
        if (const auto* forward = std::get_if<Forward>(&last_.result)) owner_ = forward->owner;
        return std::holds_alternative<V>(last_.result);
    }
    void respond(const std::string& sender, std::uint16_t status) {
        const Completion completion{status, std::make_shared<const StoredResponse>(), is_rejection(status)};
        write(table_->completed(digest_of(sender), owner_, completion, now_).persist);
    }
    void write(const std::optional<Record>& record) {
        if (record) append_record(log_.emplace_back(), *record);
    }
    void restart() {
        table_.emplace(TableLimits{}, kAnchor, 2);
        for (std::size_t i = 0; i < log_.size(); ++i)
            table_->recover(decode_record(log_[i]).value(), i, now_);
    }

    std::optional<IdempotencyTable> table_{std::in_place, TableLimits{}, kAnchor, 1};
    IdempotencyPolicy policy_{.ttl = 1h, .attempt = 30s, .lease = 30s};
    Instant now_ = t0;
    ClaimRequestEffects last_;
    Owner owner_;
    std::uint64_t tokens_ = 0;
    std::vector<std::string> log_;
};

TEST_F(Operations, OtherCredentialsWaitAndAreThenRefusedUntilTheTtlEnds) {
    ASSERT_TRUE(gets<Forward>(from("alice")));
    EXPECT_TRUE(gets<Wait>(from("bob")));
    EXPECT_EQ(last_.awaited, digest_of("alice"));
    respond("alice", 201);
    restart();
    now_ += 1h - 1us;
    EXPECT_TRUE(gets<OtherCredentials>(from("bob")));
    EXPECT_TRUE(gets<Replay>(from("alice")));
    EXPECT_EQ(table_->counts().all(), 1u);
    now_ += 1us;
    EXPECT_TRUE(gets<Forward>(from("bob")));
    EXPECT_TRUE(gets<Wait>(from("alice")));
}

TEST_F(Operations, AnotherRequestWithOtherCredentialsIsAnotherCallersKey) {
    ASSERT_TRUE(gets<Forward>(from("alice")));
    EXPECT_TRUE(gets<Forward>(from("bob", "refund")));
}

TEST_F(Operations, AnotherPartitionIsAnotherRequest) {
    ASSERT_TRUE(gets<Forward>(from("alice", "pay", "first")));
    EXPECT_TRUE(gets<Mismatch>(from("alice", "pay", "second")));
}

TEST_F(Operations, AReleaseFreesKeyAndOperation) {
    ASSERT_TRUE(gets<Forward>(from("alice")));
    write(table_->released(digest_of("alice"), owner_, now_).persist);
    EXPECT_EQ(table_->bytes(), 0u);
    restart();
    EXPECT_TRUE(gets<Forward>(from("bob")));
}

TEST_F(Operations, ARejectionBindsOnlyItsOwnCredentials) {
    ASSERT_TRUE(gets<Forward>(from("stranger")));
    respond("stranger", 400);
    restart();
    ASSERT_TRUE(gets<Forward>(from("alice")));
    respond("alice", 201);
    EXPECT_TRUE(gets<Replay>(from("stranger")));
    EXPECT_TRUE(gets<OtherCredentials>(from("bob")));
}

TEST_F(Operations, ACorrectionReplacesARejectionAndIsProtectedLikeAFirstRequest) {
    ASSERT_TRUE(gets<Forward>(from("alice", "typo")));
    EXPECT_TRUE(gets<Mismatch>(from("alice")));
    respond("alice", 400);
    restart();
    EXPECT_TRUE(gets<Replay>(from("alice", "typo")));
    ASSERT_TRUE(gets<Forward>(from("alice")));
    EXPECT_FALSE(std::get<Forward>(last_.result).reexecution);
    EXPECT_TRUE(gets<Wait>(from("alice")));
    EXPECT_TRUE(gets<Wait>(from("bob")));
    EXPECT_TRUE(gets<Mismatch>(from("alice", "typo")));
    respond("alice", 201);
    restart();
    ASSERT_TRUE(gets<Replay>(from("alice")));
    EXPECT_EQ(std::get<Replay>(last_.result).status, 201);
    EXPECT_TRUE(gets<Mismatch>(from("alice", "typo")));
    EXPECT_TRUE(gets<OtherCredentials>(from("bob")));
}

TEST_F(Operations, ARefusedCorrectionLeavesTheRejection) {
    ASSERT_TRUE(gets<Forward>(from("alice", "typo")));
    respond("alice", 402);
    table_->set_room(TableLimits{}.bytes_max, /*accepts_keys=*/false);
    EXPECT_TRUE(gets<StoreFull>(from("alice")));
    table_->set_room(TableLimits{}.bytes_max, /*accepts_keys=*/true);
    ASSERT_TRUE(gets<Forward>(from("bob")));
    EXPECT_TRUE(gets<Wait>(from("alice")));
    respond("bob", 201);
    EXPECT_TRUE(gets<OtherCredentials>(from("alice")));
    EXPECT_TRUE(gets<Replay>(from("alice", "typo")));
}

TEST_F(Operations, AnInterruptedCorrectionHasAnUnknownOutcome) {
    ASSERT_TRUE(gets<Forward>(from("alice", "typo")));
    respond("alice", 400);
    ASSERT_TRUE(gets<Forward>(from("alice")));
    restart();
    EXPECT_TRUE(gets<OutcomeUnknown>(from("alice")));
    EXPECT_TRUE(gets<Mismatch>(from("alice", "another correction")));
}

TEST_F(Operations, TheResponseOfAReplacedRejectionIsSweptFromTheLog) {
    ASSERT_TRUE(gets<Forward>(from("alice", "typo")));
    respond("alice", 400);
    restart();
    EXPECT_EQ(table_->newest_dead_response(), 0u);
    ASSERT_TRUE(gets<Forward>(from("alice")));
    EXPECT_EQ(table_->newest_dead_response(), 1u);
    restart();
    EXPECT_EQ(table_->newest_dead_response(), 1u);
}

TEST_F(Operations, OnlyOriginalCredentialsReexecuteAKeyWithUnknownOutcome) {
    policy_.on_lost_owner = OnLostOwner::kReexecute;
    ASSERT_TRUE(gets<Forward>(from("alice")));
    restart();
    now_ += 30s;
    EXPECT_TRUE(gets<OtherCredentials>(from("bob")));
    ASSERT_TRUE(gets<Forward>(from("alice")));
    respond("alice", 400);
    EXPECT_TRUE(gets<OtherCredentials>(from("bob"))) << "the first execution may have taken effect";
    EXPECT_TRUE(gets<Mismatch>(from("alice", "correction")));
}

TEST_F(Operations, AReleaseThatIsMissingInTheLogDoesNotHideTheNextHolder) {
    ASSERT_TRUE(gets<Forward>(from("alice")));
    table_->released(digest_of("alice"), owner_, now_);
    ASSERT_TRUE(gets<Forward>(from("bob")));
    now_ += 30s;
    for (const std::string sender : {"alice", "bob"}) {
        restart();
        EXPECT_EQ(table_->resolve(digest_of(sender), Resolution::kNotExecuted, now_).resolved,
                  Resolved::kResolved);
        EXPECT_TRUE(gets<OtherCredentials>(from(sender)));
    }
}

TEST_F(Operations, AResolutionKeepsOrFreesTheOperation) {
    ASSERT_TRUE(gets<Forward>(from("alice")));
    ASSERT_TRUE(gets<Forward>(from("alice 2", "refund")));
    now_ += 30s;
    write(table_->resolve(digest_of("alice"), Resolution::kExecuted, now_).persist);
    write(table_->resolve(digest_of("alice 2"), Resolution::kNotExecuted, now_).persist);
    restart();
    EXPECT_TRUE(gets<OtherCredentials>(from("bob")));
    EXPECT_TRUE(gets<Forward>(from("bob", "refund")));
}

TEST(NotExecuted, ListsStatusesClassesAndStatusesWithRetryAfter) {
    const std::vector<std::string> listed{"307", "4xx", "503+retry-after", "INTERNAL"};
    for (const int status : {307, 400, 499})
        EXPECT_TRUE(lists_status(listed, status, false)) << status;
    for (const int status : {200, 308, 500})
        EXPECT_FALSE(lists_status(listed, status, true)) << status;
    EXPECT_TRUE(lists_status(listed, 503, true));
    EXPECT_FALSE(lists_status(listed, 503, false));
}

}  // namespace
}  // namespace outrider::idempotency::idempotency_operation_test
