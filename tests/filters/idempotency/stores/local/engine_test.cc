// Tests a local store whose disk is full, fails, is locked, or contains unknown data.
#include "filters/idempotency/stores/local/engine.h"

#include <algorithm>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "base/wal/wal.h"
#include "tests/base/wal/virtual_disk.h"
#include "tests/filters/idempotency/stores/local/engine_fixture.h"
#include "tests/filters/idempotency/stores/log_text.h"

namespace outrider::idempotency::test::local_engine_test {
namespace {
using namespace std::chrono_literals;

class LocalEngineTest : public testing::Test {
  protected:
    wal::VirtualDisk disk_{3};
    EngineOnDisk store_{disk_};

    void start() { ASSERT_EQ(store_.start(), ""); }
    void restart() {
        store_.stop();
        disk_.power_loss();
        start();
    }
    Owner claim(std::uint64_t key) {
        const Reply reply = store_.ask(key);
        const auto* forward = result_in<Forward>(reply);
        EXPECT_NE(forward, nullptr);
        return forward != nullptr ? forward->owner : Owner{};
    }
    Result<Resolved> resolve(std::uint64_t key, Resolution resolution) {
        std::vector<Reply> replies;
        return store_.engine->resolve(digest(key), resolution, replies);
    }
    bool durable(const Reply& reply) { return std::get<SettledReply>(reply.what).durable; }
    bool complete(std::uint64_t key, const Owner& owner, std::string body) {
        return durable(store_.tell(key, owner, Completed{{200, response(std::move(body))}}));
    }
    // Returns the path of the file that contains `text`, or an empty string.
    std::string file_with(const std::string& text) {
        for (const std::string& path : disk_.paths())
            if (disk_.read(path).find(text) != std::string::npos) return path;
        return {};
    }
    void damage(const std::string& text) {
        const std::string path = file_with(text);
        std::string bytes = disk_.read(path);
        bytes[bytes.find(text)] ^= 1;
        disk_.put(path, bytes);
    }
};

TEST_F(LocalEngineTest, RecordedResponsesSurviveAPowerFailure) {
    start();
    EXPECT_TRUE(complete(1, claim(1), "one"));
    claim(2);
    const Owner third = claim(3);
    EXPECT_TRUE(durable(store_.tell(3, third, Released{})));
    restart();
    const Reply done = store_.ask(1);
    ASSERT_NE(result_in<Replay>(done), nullptr);
    EXPECT_EQ(result_in<Replay>(done)->response->body, "one");
    ASSERT_NE(result_in<OutcomeUnknown>(store_.ask(2)), nullptr);
    EXPECT_NE(result_in<Forward>(store_.ask(3)), nullptr);
}

TEST_F(LocalEngineTest, AReplayDoesNotTouchTheDisk) {
    start();
    EXPECT_TRUE(complete(1, claim(1), "one"));
    const std::uint64_t before = disk_.sync_calls();
    disk_.faults.write_error = 1;
    for (int i = 0; i < 100; ++i)
        EXPECT_NE(result_in<Replay>(store_.ask(1)), nullptr);
    EXPECT_EQ(disk_.sync_calls(), before);
}

TEST_F(LocalEngineTest, WithoutSyncARoundDoesNotWaitForTheDisk) {
    store_.settings.sync = config::SyncMode::kNone;
    start();
    const std::uint64_t before = disk_.sync_calls();
    EXPECT_TRUE(complete(1, claim(1), "one"));
    EXPECT_EQ(disk_.sync_calls(), before);
    store_.engine->finish();
    EXPECT_TRUE(disk_.unsynced_contents().empty()) << "not synced after an orderly end";
    restart();
    EXPECT_NE(result_in<Replay>(store_.ask(1)), nullptr) << "an orderly end syncs";
}

TEST_F(LocalEngineTest, AFullDiskRefusesClaimsAndIsWrittenAgainWhenThereIsSpace) {
    start();
    const Owner owner = claim(1);
    disk_.capacity = 0;
    EXPECT_FALSE(complete(1, owner, std::string(300 << 10, 'x')));  // exceeds the preallocated space
    EXPECT_FALSE(store_.engine->status().ok);
    EXPECT_NE(store_.engine->status().problem.find("No space left"), std::string::npos)
        << store_.engine->status().problem;
    EXPECT_GT(store_.errors.value(), 0u);
    EXPECT_NE(result_in<Replay>(store_.ask(1)), nullptr) << "memory knows it";
    // Keep claiming keys until nothing fits.
    bool refused = false;
    for (std::uint64_t key = 100; key < 5000 && !refused; ++key)
        refused = result_in<StoreFailed>(store_.ask(key)) != nullptr;
    EXPECT_TRUE(refused);
    disk_.capacity = UINT64_MAX;
    store_.pass_time(2s);
    EXPECT_TRUE(store_.engine->status().ok) << store_.engine->status().problem;
    EXPECT_EQ(store_.engine->rounds().unwritten(), 0u);
    claim(5000);
    restart();
    const Reply reply = store_.ask(1);
    ASSERT_NE(result_in<Replay>(reply), nullptr)
        << "the response that could not be written was written later";
    EXPECT_EQ(result_in<Replay>(reply)->response->body.size(), std::size_t{300} << 10);
}

TEST_F(LocalEngineTest, ADiskThatIsNearlyFullDoesNotFillTheApplicationLog) {
    const LogText log;
    start();
    disk_.capacity = 300 << 10;  // only large responses fail
    const auto flap = [&](std::uint64_t key) {
        EXPECT_FALSE(complete(key, claim(key), std::string(300 << 10, 'x')));
    };
    for (std::uint64_t key = 1; key <= 50; ++key)
        flap(key);
    EXPECT_EQ(log.count("new keys are refused"), 1u) << log.text();
    EXPECT_LE(log.count("can be written again"), 1u) << log.text();
    store_.time += LocalLog::kLogInterval;
    flap(51);
    EXPECT_EQ(log.count("new keys are refused"), 2u) << log.text();
}

TEST_F(LocalEngineTest, AfterAFailedSyncTheLogIsReopenedAndNothingConfirmedIsLost) {
    start();
    const Owner owner = claim(1);
    disk_.faults.sync_error = 1;
    EXPECT_NE(result_in<StoreFailed>(store_.ask(2)), nullptr);
    disk_.faults.sync_error = 0;
    EXPECT_NE(result_in<StoreFailed>(store_.ask(3)), nullptr) << "nothing is accepted until it is opened";
    EXPECT_FALSE(complete(1, owner, "one"));
    EXPECT_FALSE(store_.engine->status().ok);
    store_.pass_time(LocalLog::kReopenFirst);
    claim(2);
    EXPECT_TRUE(store_.engine->status().ok) << store_.engine->status().problem;
    store_.pass_time(2s);
    restart();
    EXPECT_NE(result_in<Replay>(store_.ask(1)), nullptr);
    EXPECT_NE(result_in<OutcomeUnknown>(store_.ask(2)), nullptr);
    EXPECT_NE(result_in<Forward>(store_.ask(3)), nullptr);
}

TEST_F(LocalEngineTest, ReopeningBacksOff) {
    start();
    disk_.faults.sync_error = 1;
    EXPECT_NE(result_in<StoreFailed>(store_.ask(1)), nullptr);
    const std::uint64_t before = disk_.sync_calls();
    store_.pass_time(1h);
    EXPECT_LT(disk_.sync_calls() - before, 200u);
    EXPECT_GT(disk_.sync_calls() - before, 20u);
    disk_.faults.sync_error = 0;
    store_.pass_time(LocalLog::kReopenMax);
    claim(1);
}

TEST_F(LocalEngineTest, LogThatLostConfirmedRecordsIsNotUsed) {
    start();
    claim(1);
    disk_.faults.sync_error = 1;
    EXPECT_NE(result_in<StoreFailed>(store_.ask(2)), nullptr);
    disk_.faults.sync_error = 0;
    for (const std::string& path : disk_.paths())
        if (path.ends_with(".wal")) disk_.erase(path);
    store_.pass_time(10min);
    EXPECT_NE(store_.engine->status().problem.find("lost records"), std::string::npos)
        << store_.engine->status().problem;
    EXPECT_NE(result_in<StoreFailed>(store_.ask(2)), nullptr);
}

TEST_F(LocalEngineTest, ExpiredKeysLeaveNoMoreThanTwoSegments) {
    store_.policy.ttl = 60s;
    start();
    std::uint64_t segments_max = 0;
    for (std::uint64_t key = 0; key < 3000; ++key) {
        complete(key, claim(key), "a body");
        segments_max = std::max(segments_max, store_.engine->status().segments);
        store_.time += 20ms;
    }
    EXPECT_GT(segments_max, 10u);
    store_.pass_time(2min);
    EXPECT_LE(store_.engine->status().segments, 2u);
    EXPECT_EQ(store_.engine->status().done, 0u);
    EXPECT_FALSE(store_.engine->next_due().has_value());
    restart();
    EXPECT_EQ(store_.engine->status().done, 0u);
}

TEST_F(LocalEngineTest, AFewKeysThatLiveLongDoNotHoldTheWholeLog) {
    store_.settings.max_memory = {1 << 20};
    start();
    store_.policy.ttl = 24h * 30;
    for (std::uint64_t key = 0; key < 5; ++key)
        EXPECT_TRUE(complete(key, claim(key), "long"));
    store_.policy.ttl = 1min;
    std::uint64_t disk_max = 0;
    for (std::uint64_t key = 100; key < 20'000; ++key) {
        EXPECT_TRUE(complete(key, claim(key), "short"));
        disk_max = std::max(disk_max, store_.engine->status().disk_bytes);
        store_.time += 1s;
    }
    EXPECT_LT(disk_max, 6 * store_.segment_bytes + 2 * store_.settings.max_memory.value);
    restart();
    for (std::uint64_t key = 0; key < 5; ++key)
        EXPECT_NE(result_in<Replay>(store_.ask(key)), nullptr);
}

TEST_F(LocalEngineTest, ALogWithoutALiveKeyIsRotatedAndTrimmed) {
    store_.segment_bytes = 64 << 20;
    store_.policy.ttl = 1min;
    start();
    for (std::uint64_t key = 0; key < 40; ++key)
        complete(key, claim(key), std::string(100 << 10, 'x'));
    EXPECT_GT(store_.engine->status().disk_bytes, 3u << 20);
    store_.pass_time(2min);
    EXPECT_LT(store_.engine->status().disk_bytes, 1u << 20);
    EXPECT_EQ(store_.engine->status().segments, 1u);
}

TEST_F(LocalEngineTest, AFloodOfResponsesStopsNoKeyAndTheLogAndARestartStayBounded) {
    store_.settings.max_memory = {1 << 20};
    store_.settings.max_disk = {6 << 20};
    store_.segment_bytes = 64 << 20;
    start();
    complete(0, claim(0), "early");
    std::uint64_t disk_max = 0;
    for (std::uint64_t key = 1; key < 400;) {
        std::vector<Command> reports;
        for (int i = 0; i < 10; ++i, ++key) {
            const Completed report{{200, response(std::string(80'000 - key, 'x'))}};
            reports.push_back({{1, 0}, SettleCommand{digest(key), claim(key), report}});
        }
        store_.round(std::move(reports));
        store_.time += 1s;
        disk_max = std::max(disk_max, store_.engine->status().disk_bytes);
    }
    EXPECT_LE(disk_max, 6u << 20);
    restart();
    store_.round({});
    EXPECT_LE(store_.engine->status().memory_bytes, 1u << 20);
    EXPECT_EQ(store_.engine->status().done, 401u);
    EXPECT_NE(result_in<Replay>(store_.ask(400)), nullptr);
    EXPECT_NE(result_in<Conflict>(store_.ask(1)), nullptr);
    claim(1000);
}

TEST_F(LocalEngineTest, OnAQuietServiceAResponseLeavesTheDiskSoonAfterItsTtl) {
    enum class Event : std::uint8_t { kNone, kRestart, kMove };
    store_.segment_bytes = 64 << 20;
    start();
    std::uint64_t key = 0;
    for (const Event event : {Event::kNone, Event::kRestart, Event::kMove}) {
        for (int minute = 0; minute < 140; ++minute, ++key) {
            complete(key, claim(key), "receipt " + std::to_string(key) + ".");
            if (event == Event::kRestart) restart();
            // A clock jump moves old keys into a segment that holds recent ones.
            if (event == Event::kMove && minute == 30) store_.wall_error += 2s;
            store_.pass_time(1min);
            if (key >= 66) {
                ASSERT_EQ(file_with("receipt " + std::to_string(key - 66) + "."), "") << key;
                ASSERT_NE(result_in<Replay>(store_.ask(key - 58)), nullptr) << key;
            }
        }
    }
    store_.pass_time(66min);
    EXPECT_EQ(file_with("receipt"), "");
}

TEST_F(LocalEngineTest, AMillionExpiriesDoNotStopService) {
    store_.settings.kind = config::StoreKind::kMemory;
    store_.policy.ttl = 60s;
    start();
    std::vector<Command> commands;
    for (std::uint64_t key = 0; key < 20'000; ++key)
        commands.push_back(
            {{1, 0},
             ClaimCommand{
                 {digest(key), digest(99), digest(key)}, store_.policy, {key + 1}, Instant(store_.time)}});
    for (std::size_t taken = 0; taken < commands.size();) {
        std::vector<Reply> replies;
        taken += store_.engine->round(std::span(commands).subspan(taken), replies);
    }
    const std::size_t all = store_.engine->rounds().bytes();
    store_.time += 1h;
    store_.round({});
    EXPECT_GT(store_.engine->rounds().bytes(), all / 2) << "one round takes a few of them";
    store_.pass_time(1s);
    EXPECT_EQ(store_.engine->rounds().bytes(), 0u);
}

TEST_F(LocalEngineTest, TheEndOfAnAttemptHoldsAfterAPowerFailure) {
    store_.policy.on_lost_owner = OnLostOwner::kReexecute;
    store_.policy.in_flight = InFlightPolicy::kConflict;
    start();
    claim(1);
    store_.tell(2, claim(2), Aborted{});
    store_.time += 29s;
    restart();
    EXPECT_EQ(store_.engine->list({KeyPhase::kUnknown, {}, {}}).value().keys.size(), 2u);
    EXPECT_EQ(store_.engine->inspect(digest(1))->label, (KeyLabel{"payments", "order-1", "id"}));
    EXPECT_EQ(store_.engine->inspect(digest(1))->why, UnknownReason::kRestart);
    EXPECT_EQ(store_.engine->inspect(digest(2))->why, UnknownReason::kAborted);
    for (const std::uint64_t key : {1, 2}) {
        EXPECT_NE(result_in<Conflict>(store_.ask(key)), nullptr);
        EXPECT_EQ(resolve(key, Resolution::kNotExecuted).value(), Resolved::kTooEarly);
    }
    store_.time += 1s;
    claim(1);
    EXPECT_EQ(resolve(2, Resolution::kNotExecuted).value(), Resolved::kResolved);
}

TEST_F(LocalEngineTest, ResolutionsSurviveAPowerFailure) {
    start();
    claim(1);
    store_.policy.on_lost_owner = OnLostOwner::kRelease;
    claim(2);
    restart();
    EXPECT_EQ(resolve(2, Resolution::kExecuted).value(), Resolved::kResolved);
    store_.pass_time(30s);
    EXPECT_EQ(resolve(1, Resolution::kNotExecuted).value(), Resolved::kResolved);
    restart();
    claim(1);
    EXPECT_NE(result_in<Conflict>(store_.ask(2)), nullptr);
    EXPECT_EQ(store_.engine->inspect(digest(2))->phase, KeyPhase::kDone);
}

TEST_F(LocalEngineTest, AResolutionThatCannotBeWrittenIsAnErrorAndLeavesTheKeyUnknown) {
    start();
    std::uint64_t key = 0;
    for (const Resolution::Outcome resolution : {Resolution::kExecuted, Resolution::kNotExecuted}) {
        claim(++key);
        store_.pass_time(30s);
        disk_.faults.sync_error = 1;
        EXPECT_FALSE(resolve(key, resolution).ok());
        EXPECT_FALSE(resolve(key, resolution).ok());
        EXPECT_NE(result_in<OutcomeUnknown>(store_.ask(key)), nullptr);
        disk_.faults.sync_error = 0;
        store_.pass_time(5s);
        restart();
        EXPECT_NE(result_in<OutcomeUnknown>(store_.ask(key)), nullptr);
        EXPECT_EQ(resolve(key, resolution).value(), Resolved::kResolved);
    }
}

// ---- opening ----------------------------------------------------------------------------------------------

TEST_F(LocalEngineTest, ALogAboveMaxMemoryKeepsAllKeysAndResponses) {
    start();
    complete(0, claim(0), std::string(100 << 10, 'x'));
    for (std::uint64_t key = 1; key < 2000; ++key)
        complete(key, claim(key), "tiny");
    store_.settings.max_memory = {1 << 20};
    store_.memory_limit = Bytes{4 << 20};
    restart();
    for (std::uint64_t key = 0; key < 2000; ++key)
        EXPECT_NE(result_in<Replay>(store_.ask(key)), nullptr);
    EXPECT_LE(store_.engine->status().memory_bytes, 1u << 20);
    claim(2000);
}

TEST_F(LocalEngineTest, ADamagedLogServesItsOtherKeysAndReportsTheLossUntilItsFileIsDeleted) {
    start();
    for (std::uint64_t key = 0; key < 100; ++key)
        complete(key, claim(key), "receipt " + std::to_string(key) + ".");
    store_.stop();
    damage("receipt 50.");
    const std::string name = file_with("seceipt 50.");
    const std::string bytes = disk_.read(name);
    for (int life = 0; life < 3; ++life) {
        restart();
        EXPECT_THAT(store_.engine->status().damage, testing::ElementsAre(testing::HasSubstr(name)));
        if (life == 0) continue;  // stops before any key moves
        store_.pass_time(1s);
        for (std::uint64_t key = 0; key < 100; ++key)
            EXPECT_EQ(result_in<Replay>(store_.ask(key)) != nullptr, key != 50) << key;
        EXPECT_NE(result_in<OutcomeUnknown>(store_.ask(50)), nullptr);
        EXPECT_EQ(disk_.read(name + ".damaged"), bytes);
    }
    disk_.erase(name + ".damaged");
    EXPECT_THAT(store_.engine->status().damage, testing::IsEmpty());
}

TEST_F(LocalEngineTest, DamageFoundOnReopenIsRepairedFromMemory) {
    start();
    complete(1, claim(1), "receipt");
    claim(2);
    disk_.faults.sync_error = 1;
    EXPECT_NE(result_in<StoreFailed>(store_.ask(3)), nullptr);
    disk_.faults.sync_error = 0;
    damage("receipt");
    store_.pass_time(5s);
    EXPECT_EQ(store_.engine->status().damage.size(), 1u);
    restart();
    EXPECT_NE(result_in<Replay>(store_.ask(1)), nullptr);
}

// No later record proves that this claim was durable, but its request was forwarded.
TEST_F(LocalEngineTest, ADamagedClaimAtTheEndOfTheLogIsNotTakenForATornWrite) {
    start();
    store_.tell(1, claim(1), Released{});
    claim(2);
    store_.stop();
    damage("order-2");
    start();
    EXPECT_EQ(store_.engine->status().damage.size(), 1u);
}

TEST_F(LocalEngineTest, ALogAboveTheMemoryLimitIsNotOpenedAndLosesNoKey) {
    start();
    for (std::uint64_t key = 0; key < 30; ++key)
        complete(key, claim(key), std::string(100 << 10, 'x'));
    store_.stop();
    store_.memory_limit = Bytes{2 << 20};
    const std::string error = store_.start();
    EXPECT_NE(error.find("does not fit in the memory limit of 2MiB"), std::string::npos) << error;
    store_.memory_limit = Bytes{8 << 20};
    start();
    for (std::uint64_t key = 0; key < 30; ++key)
        EXPECT_NE(result_in<Replay>(store_.ask(key)), nullptr);
}

TEST_F(LocalEngineTest, ASegmentAboveTheMemoryLimitIsNotRead) {
    store_.segment_bytes = 64 << 20;
    start();
    for (std::uint64_t key = 0; key < 30; ++key)
        complete(key, claim(key), std::string(100 << 10, 'x'));
    store_.stop();
    store_.time += 2h;  // all keys have expired
    store_.memory_limit = Bytes{2 << 20};
    EXPECT_NE(store_.start().find("does not fit in the memory limit"), std::string::npos);
}

TEST_F(LocalEngineTest, ADirectoryInUseIsTriedForASecondAndThenNamed) {
    const auto lock = disk_.lock("/log/store.lock", wal::FileSystem::OpenMode::kCreate);
    const std::string error = store_.start();
    EXPECT_NE(error.find("is another Outrider process using it?"), std::string::npos) << error;
    EXPECT_EQ(store_.delayed, Duration(1s));
}

TEST_F(LocalEngineTest, WaitsForAnExitingPredecessor) {
    auto lock = disk_.lock("/log/lock", wal::FileSystem::OpenMode::kCreate);
    auto opened = LocalEngine::open(store_.settings, {.files = &disk_,
                                                      .clock = [] { return Instant(1s); },
                                                      .wall = [] { return WallTime{1}; },
                                                      .delay = [&](Duration) { lock.lock.reset(); }});
    EXPECT_TRUE(opened.ok());
}

TEST_F(LocalEngineTest, ARecordOfAnotherFormatIsRefused) {
    for (const std::uint8_t type : {std::uint8_t{1}, std::uint8_t{9}}) {
        SCOPED_TRACE(static_cast<int>(type));
        store_.settings.path = "/log" + std::to_string(type);
        {
            auto log = wal::Wal::open(disk_, store_.settings.path, {},
                                      [](const wal::Entry&) { return Result<void>(); });
            ASSERT_TRUE(log.ok());
            const wal::Record record{type, "\x77 what a later version wrote"};
            ASSERT_TRUE((*log)->append({&record, 1}).ok());
            ASSERT_TRUE((*log)->sync().ok());
        }
        const std::string error = store_.start();
        EXPECT_NE(error.find("version of Outrider that wrote the record"), std::string::npos) << error;
        EXPECT_NE(error.find("store test: "), std::string::npos) << error;
    }
}

TEST_F(LocalEngineTest, AClockThatWasSetFarBackKeepsAKeyForOneTtlMore) {
    start();
    complete(1, claim(1), "one");
    const Duration before = store_.time;
    store_.time -= 24h * 30;
    restart();
    EXPECT_NE(result_in<Replay>(store_.ask(1)), nullptr);
    store_.pass_time(61min);
    EXPECT_NE(result_in<Forward>(store_.ask(1)), nullptr);
    store_.time = before + 24h * 3650;
    restart();
    EXPECT_NE(result_in<Forward>(store_.ask(1)), nullptr);
}

// Covers keys that were claimed both before and after the clock was corrected.
TEST_F(LocalEngineTest, AClockThatIsSetForwardEndsNoTtl) {
    store_.policy.ttl = 24h;
    store_.wall_error = -48h;
    start();
    for (std::uint64_t key = 1; key <= 5000; ++key)
        complete(key, claim(key), std::string(500, 'x'));
    store_.wall_error = Duration(0);
    store_.pass_time(1s);  // this round sees the jump
    store_.pass_time(1s);
    complete(5001, claim(5001), "late");
    restart();
    for (std::uint64_t key = 1; key <= 5001; ++key)
        ASSERT_NE(result_in<Replay>(store_.ask(key)), nullptr) << key;
    store_.pass_time(24h);
    EXPECT_NE(result_in<Forward>(store_.ask(1)), nullptr) << "and a window ends in time";
}

TEST_F(LocalEngineTest, AClockThatIsSetRewritesTheLogOnce) {
    store_.policy.ttl = 24h;  // no segment ages out meanwhile
    start();
    complete(1, claim(1), "one");
    const std::uint64_t before = disk_.sync_calls();
    store_.wall_error = 1h;
    store_.pass_time(1min);
    const std::uint64_t after = disk_.sync_calls();
    EXPECT_GT(after, before);
    store_.pass_time(1min);
    store_.wall_error = -1h;
    store_.pass_time(1min);
    EXPECT_EQ(disk_.sync_calls(), after) << "set back, it only keeps keys longer";
}

}  // namespace
}  // namespace outrider::idempotency::test::local_engine_test
