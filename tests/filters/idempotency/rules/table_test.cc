#include "filters/idempotency/rules/table.h"

#include <algorithm>
#include <map>
#include <set>
#include <string>
#include <vector>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "base/contains.h"
#include "base/random.h"
#include "tests/base/draw.h"

namespace outrider::idempotency::idempotency_table_test {
namespace {
using namespace std::chrono_literals;
using testing::ElementsAre;
using testing::IsEmpty;

const Instant t0{1000s};
const ClockAnchor kAnchor{t0, {1'700'000'000'000'000}};

Digest digest_of(std::uint64_t number) {
    return key_digest({}, "test", std::to_string(number));
}

std::shared_ptr<const StoredResponse> body_of(std::size_t size) {
    return std::make_shared<const StoredResponse>(StoredResponse{"", std::string(size, 'x')});
}

struct IdempotencyTableCase : testing::Test {
    IdempotencyPolicy policy{.ttl = 1h, .attempt = 30s, .lease = 30s};
    KeyLabel label;
    std::uint64_t tokens = 0;

    static TableLimits limits_for(std::uint64_t keys, std::uint64_t reserve) {
        return {.bytes_max = {keys * (IdempotencyTable::key_bytes() + reserve)}, .reserve = {reserve}};
    }
    static ResolveEffects free_key(IdempotencyTable& table, std::uint64_t key, Instant now) {
        return table.resolve(digest_of(key), Resolution::kNotExecuted, now);
    }
    ClaimRequestEffects claim(IdempotencyTable& table, std::uint64_t key, Instant now) {
        const KeyedRequest request{digest_of(key), digest_of(0), digest_of(key), {}, label};
        return table.claim({request, {++tokens}, now, now}, policy);
    }
    Owner acquire(IdempotencyTable& table, std::uint64_t key, Instant now) {
        const ClaimRequestEffects effects = claim(table, key, now);
        const Forward* const forward = std::get_if<Forward>(&effects.result);
        EXPECT_NE(forward, nullptr) << key;
        return forward != nullptr ? forward->owner : Owner{};
    }
    Settled finish(IdempotencyTable& table, std::uint64_t key, const Owner& owner, std::size_t size,
                   Instant now) {
        return table.completed(digest_of(key), owner, {200, body_of(size)}, now).settled;
    }
};

TEST_F(IdempotencyTableCase, ArrivalPersistsOnlyAClaim) {
    IdempotencyTable table({}, kAnchor, 1);
    const ClaimRequestEffects first = claim(table, 1, t0 + 5s);
    ASSERT_TRUE(std::holds_alternative<Forward>(first.result));
    ASSERT_TRUE(first.persist.has_value());
    const auto& record = std::get<InFlightRecord>(*first.persist);
    EXPECT_EQ(record.stored.key, digest_of(1));
    EXPECT_EQ(record.stored.fingerprint, digest_of(0));
    EXPECT_EQ(record.stored.generation, Generation{1});
    EXPECT_EQ(record.token, OwnerToken{1});
    EXPECT_EQ(record.stored.claimed.unix_micros, kAnchor.wall.unix_micros + 5'000'000);
    EXPECT_EQ(record.stored.expires.unix_micros, kAnchor.wall.unix_micros + 3'605'000'000);

    const ClaimRequestEffects second = claim(table, 1, t0 + 6s);
    EXPECT_TRUE(std::holds_alternative<Wait>(second.result));
    EXPECT_FALSE(second.persist.has_value());
}

TEST_F(IdempotencyTableCase, EachOutcomeNamesItsRecord) {
    IdempotencyTable table({}, kAnchor, 1);
    const Owner done = acquire(table, 1, t0);
    const Owner released = acquire(table, 2, t0);
    const Owner aborted = acquire(table, 3, t0);

    const OwnerEffects recorded = table.completed(digest_of(1), done, {201, body_of(3)}, t0 + 1s);
    EXPECT_EQ(std::get<DoneRecord>(*recorded.persist).response->body, "xxx");
    EXPECT_TRUE(recorded.wake);
    const OwnerEffects void_claim = table.released(digest_of(2), released, t0 + 1s);
    EXPECT_EQ(std::get<ReleasedRecord>(*void_claim.persist).generation, released.generation);
    const OwnerEffects unknown = table.aborted(digest_of(3), aborted, t0 + 1s);
    EXPECT_EQ(std::get<UnknownRecord>(*unknown.persist).why, UnknownReason::kAborted);
    EXPECT_FALSE(free_key(table, 3, t0 + 2s).persist.has_value());
    const ResolveEffects forgotten = free_key(table, 3, t0 + 30s);
    EXPECT_EQ(std::get<ForgottenRecord>(*forgotten.persist).key, digest_of(3));

    for (const OwnerEffects& late :
         {table.completed(digest_of(3), aborted, {200, body_of(1)}, t0),
          table.released(digest_of(2), released, t0), table.aborted(digest_of(1), done, t0)}) {
        EXPECT_EQ(late.settled, Settled::kTooLate);
        EXPECT_FALSE(late.persist.has_value());
        EXPECT_FALSE(late.wake);
    }
    EXPECT_FALSE(free_key(table, 9, t0).persist.has_value());
    EXPECT_EQ(table.counts().all(), 1u);
}

TEST_F(IdempotencyTableCase, GenerationsAreNotUsedAgainAfterAKeyIsGone) {
    IdempotencyTable table({}, kAnchor, 1);
    const Owner first = acquire(table, 1, t0);
    table.released(digest_of(1), first, t0);
    const Owner second = acquire(table, 1, t0);
    EXPECT_GT(second.generation, first.generation);
    table.aborted(digest_of(1), second, t0);
    free_key(table, 1, t0 + 30s);
    const Owner third = acquire(table, 1, t0);
    EXPECT_GT(third.generation, second.generation);
    EXPECT_EQ(finish(table, 1, {third.token, second.generation}, 1, t0), Settled::kTooLate);
    EXPECT_EQ(finish(table, 1, third, 1, t0), Settled::kRecorded);
}

TEST_F(IdempotencyTableCase, CountsByState) {
    IdempotencyTable table({}, kAnchor, 1);
    acquire(table, 1, t0);
    finish(table, 2, acquire(table, 2, t0), 1, t0);
    finish(table, 3, acquire(table, 3, t0), 1, t0);
    table.aborted(digest_of(4), acquire(table, 4, t0), t0);
    table.released(digest_of(5), acquire(table, 5, t0), t0);
    EXPECT_EQ(table.counts().in_flight, 1u);
    EXPECT_EQ(table.counts().done, 2u);
    EXPECT_EQ(table.counts().unknown, 1u);
    table.advance(t0 + 30s, 100);
    EXPECT_EQ(table.counts().in_flight, 0u);
    EXPECT_EQ(table.counts().unknown, 2u);
    table.advance(t0 + 1h, 100);
    EXPECT_EQ(table.counts().all(), 0u);
    EXPECT_EQ(table.bytes(), 0u);
}

TEST_F(IdempotencyTableCase, AdvanceReportsExpiredLeasesAndDropsExpiredKeysInOrder) {
    IdempotencyTable table({}, kAnchor, 1);
    EXPECT_EQ(table.next_due(), std::nullopt);
    acquire(table, 1, t0);
    acquire(table, 2, t0 + 1s);
    EXPECT_EQ(table.next_due(), t0 + 30s);
    EXPECT_THAT(table.advance(t0 + 30s - 1ns, 100).lapsed, IsEmpty());
    EXPECT_THAT(table.advance(t0 + 30s, 100).lapsed, ElementsAre(digest_of(1)));
    EXPECT_EQ(table.next_due(), t0 + 31s);
    EXPECT_THAT(table.advance(t0 + 40s, 100).lapsed, ElementsAre(digest_of(2)));
    EXPECT_EQ(table.next_due(), t0 + 1h);
    EXPECT_EQ(table.advance(t0 + 1h, 100).expired, 1u);
    EXPECT_EQ(table.find(digest_of(1)), nullptr);
    EXPECT_NE(table.find(digest_of(2)), nullptr);
    EXPECT_EQ(table.advance(t0 + 2h, 100).expired, 1u);
    EXPECT_EQ(table.next_due(), std::nullopt);
}

TEST_F(IdempotencyTableCase, AdvanceStopsAfterItsStepsAndIsDueAtOnce) {
    IdempotencyTable table({}, kAnchor, 1);
    for (std::uint64_t key = 0; key < 10; ++key) {
        finish(table, key, acquire(table, key, t0), 1, t0);
    }
    EXPECT_EQ(table.advance(t0 + 2h, 4).expired, 4u);
    EXPECT_LE(*table.next_due(), t0 + 2h);
    EXPECT_EQ(table.advance(t0 + 2h, 4).expired, 4u);
    EXPECT_EQ(table.advance(t0 + 2h, 4).expired, 2u);
}

TEST_F(IdempotencyTableCase, KeysOfShortAndLongTtlsExpireEachInTheirTime) {
    IdempotencyTable table({}, kAnchor, 1);
    Random random{5};
    std::map<std::uint64_t, Instant> expected;
    for (std::uint64_t key = 0; key < 2000; ++key) {
        policy.ttl = 40s + std::chrono::seconds(random.below(1000));
        table.aborted(digest_of(key), acquire(table, key, t0), t0);
        expected[key] = t0 + policy.ttl;
        if (key % 3 == 0) {
            free_key(table, key, t0 + 30s);
            expected.erase(key);
        }
    }
    for (Instant now = t0; !expected.empty(); now += 7s) {
        table.advance(now, 5000);
        for (auto it = expected.begin(); it != expected.end();) {
            ASSERT_EQ(table.find(digest_of(it->first)) == nullptr, it->second <= now);
            it = it->second <= now ? expected.erase(it) : std::next(it);
        }
        ASSERT_EQ(table.counts().all(), expected.size());
    }
}

// ---- bounds -----------------------------------------------------------------------------------------------

TEST_F(IdempotencyTableCase, AtItsBoundNewKeysAreRefusedAndKnownOnesAreServed) {
    IdempotencyTable table(limits_for(2, 1000), kAnchor, 1);
    const Owner first = acquire(table, 1, t0);
    acquire(table, 2, t0 + 1s);
    const ClaimRequestEffects refused = claim(table, 3, t0 + 2s);
    EXPECT_EQ(std::get<StoreFull>(refused.result).room_at, t0 + 30s);
    EXPECT_FALSE(refused.persist.has_value());
    EXPECT_EQ(table.find(digest_of(3)), nullptr);
    EXPECT_TRUE(std::holds_alternative<Wait>(claim(table, 1, t0 + 2s).result));
    EXPECT_EQ(finish(table, 1, first, 600, t0 + 3s), Settled::kRecorded);
    EXPECT_TRUE(std::holds_alternative<Replay>(claim(table, 1, t0 + 4s).result));
    // Evicting the response of key 1 would not free enough memory, so it stays.
    EXPECT_TRUE(std::holds_alternative<StoreFull>(claim(table, 3, t0 + 5s).result));
    EXPECT_NE(table.find(digest_of(1))->response, nullptr);
}

TEST_F(IdempotencyTableCase, FullTableEvictsOnlyExpiredKeys) {
    IdempotencyTable table(limits_for(3, 1000), kAnchor, 1);
    finish(table, 1, acquire(table, 1, t0), 800, t0);
    finish(table, 2, acquire(table, 2, t0 + 1s), 800, t0 + 1s);
    const Owner live = acquire(table, 3, t0 + 1h - 10s);
    EXPECT_TRUE(std::holds_alternative<Forward>(claim(table, 4, t0 + 1h).result));
    EXPECT_EQ(table.find(digest_of(1)), nullptr);
    EXPECT_NE(table.find(digest_of(2))->response, nullptr);
    EXPECT_NE(table.find(digest_of(3)), nullptr);
    EXPECT_EQ(finish(table, 3, live, 800, t0 + 1h), Settled::kRecorded);
}

TEST_F(IdempotencyTableCase, EvictionDoesNotLoseExpiredLeases) {
    IdempotencyTable table(limits_for(1, 1000), kAnchor, 1);
    acquire(table, 1, t0);
    // The memory reserved for key 1's response is freed when its lease expires, but the key stays, so key 2
    // does not fit.
    EXPECT_TRUE(std::holds_alternative<StoreFull>(claim(table, 2, t0 + 30s).result));
    EXPECT_EQ(table.counts().unknown, 1u);
    EXPECT_LE(*table.next_due(), t0 + 30s);
    EXPECT_THAT(table.advance(t0 + 30s, 100).lapsed, ElementsAre(digest_of(1)));
    EXPECT_EQ(*table.next_due(), t0 + 1h);
}

TEST_F(IdempotencyTableCase, KeyIsKeptWhenItsResponseDoesNotFit) {
    IdempotencyTable table(limits_for(2, 1000), kAnchor, 1);
    const Owner first = acquire(table, 1, t0);
    const Owner second = acquire(table, 2, t0);
    const OwnerEffects effects = table.completed(digest_of(1), first, {200, body_of(2000)}, t0);
    EXPECT_EQ(effects.settled, Settled::kRecordedWithoutResponse);
    EXPECT_EQ(std::get<DoneRecord>(*effects.persist).response, nullptr);
    EXPECT_EQ(std::get<Conflict>(claim(table, 1, t0).result).why, ConflictReason::kDoneNotReplayable);
    // The memory that the first response did not use is available for the second.
    EXPECT_EQ(finish(table, 2, second, 1500, t0), Settled::kRecorded);
}

TEST_F(IdempotencyTableCase, ReexecutionNeedsMemoryForItsResponseToo) {
    policy.on_lost_owner = OnLostOwner::kReexecute;
    IdempotencyTable table(limits_for(2, 1000), kAnchor, 1);
    table.aborted(digest_of(1), acquire(table, 1, t0), t0);
    finish(table, 2, acquire(table, 2, t0), 1500, t0);
    EXPECT_NE(table.find(digest_of(2))->response, nullptr);
    EXPECT_TRUE(std::get<Forward>(claim(table, 1, t0 + 30s).result).reexecution);
    EXPECT_EQ(table.find(digest_of(2))->response, nullptr);
}

TEST_F(IdempotencyTableCase, TheOldestResponsesGoBeforeAKeyIsRefused) {
    IdempotencyTable table({.bytes_max = {100'000}, .reserve = {64}}, kAnchor, 1);
    const std::vector<std::size_t> sizes{9000, 20'000, 5000, 9000, 30'000, 1000};
    for (std::uint64_t key = 0; key < sizes.size(); ++key)
        finish(table, key, acquire(table, key, t0 + key * 1s), sizes[key], t0 + key * 1s);
    std::vector<std::uint64_t> given_up;
    for (std::uint64_t fresh = 100; std::holds_alternative<Forward>(claim(table, fresh, t0 + 9s).result);
         ++fresh) {
        for (std::uint64_t key = 0; key < sizes.size(); ++key) {
            if (table.find(digest_of(key))->response == nullptr && !contains(given_up, key))
                given_up.push_back(key);
        }
    }
    EXPECT_THAT(given_up, ElementsAre(0, 1, 2, 3, 4, 5));
    const Conflict duplicate = std::get<Conflict>(claim(table, 4, t0 + 9s).result);
    EXPECT_EQ(duplicate.why, ConflictReason::kDoneNotReplayable);
    EXPECT_EQ(duplicate.status, 200);
}

TEST_F(IdempotencyTableCase, ResponseEvictsOlderOnesOnlyIfItThenFits) {
    IdempotencyTable table({.bytes_max = {100'000}, .reserve = {64}}, kAnchor, 1);
    EXPECT_EQ(finish(table, 1, acquire(table, 1, t0), 60'000, t0), Settled::kRecorded);
    EXPECT_EQ(finish(table, 2, acquire(table, 2, t0), 100'000, t0), Settled::kRecordedWithoutResponse);
    EXPECT_NE(table.find(digest_of(1))->response, nullptr);
    EXPECT_EQ(finish(table, 3, acquire(table, 3, t0), 70'000, t0), Settled::kRecorded);
    EXPECT_EQ(table.find(digest_of(1))->response, nullptr);
}

TEST_F(IdempotencyTableCase, ALabelCountsTowardsTheBound) {
    IdempotencyTable table(limits_for(2, 1000), kAnchor, 1);
    label = {"route", std::string(200, 'k'), "id"};
    acquire(table, 1, t0);
    EXPECT_GT(table.bytes(), IdempotencyTable::key_bytes() + 1000 + 207);
    EXPECT_TRUE(std::holds_alternative<StoreFull>(claim(table, 2, t0).result));
    table.advance(t0 + 1h, 10);
    EXPECT_EQ(table.bytes(), 0u);
}

TEST_F(IdempotencyTableCase, AReserveThatAPassedLeaseFreesIsNotCountedTwice) {
    const TableLimits limits = limits_for(1, 1000);
    IdempotencyTable table(limits, kAnchor, 1);
    EXPECT_EQ(finish(table, 1, acquire(table, 1, t0), 1500, t0 + 30s), Settled::kRecordedWithoutResponse);
    EXPECT_LE(table.bytes(), limits.bytes_max.value);
}

TEST_F(IdempotencyTableCase, BytesStayWithinTheBoundWhateverComes) {
    const TableLimits limits = limits_for(40, 500);
    IdempotencyTable table(limits, kAnchor, 1);
    Random random{11};
    std::vector<std::pair<std::uint64_t, Owner>> owners;
    Instant now = t0;
    std::size_t full = 0;
    policy.ttl = 60s;
    for (int step = 0; step < 50'000; ++step) {
        now += std::chrono::milliseconds(random.below(200));
        const std::uint64_t key = random.below(200);
        label.key.assign(random.below(300), 'k');
        policy.lease = std::chrono::seconds(1 + random.below(30));
        policy.on_lost_owner = random.below(2) == 0 ? OnLostOwner::kReject : OnLostOwner::kReexecute;
        const ClaimRequestEffects effects = claim(table, key, now);
        if (const Forward* forward = std::get_if<Forward>(&effects.result)) {
            owners.emplace_back(key, forward->owner);
        }
        full += std::holds_alternative<StoreFull>(effects.result);
        if (!owners.empty() && random.below(3) > 0) {
            const std::size_t pick = random.below(owners.size());
            const auto [owned, owner] = owners[pick];
            owners.erase(owners.begin() + static_cast<std::ptrdiff_t>(pick));
            enum Action { kRelease, kAbort, kRenew, kFinish };
            const Action action =
                draw_case<Action>(random, {{kRelease, 2}, {kAbort, 1}, {kRenew, 1}, {kFinish, 4}});
            if (action == kRelease) {
                table.released(digest_of(owned), owner, now);
            } else if (action == kAbort) {
                table.aborted(digest_of(owned), owner, now);
            } else if (action == kRenew) {
                table.renewed(digest_of(owned), owner, 10s, now);
            } else {
                finish(table, owned, owner, random.below(2000), now);
            }
        }
        if (random.below(10) == 0) table.advance(now, 2);
        ASSERT_LE(table.bytes(), limits.bytes_max.value);
    }
    EXPECT_GT(full, 1000u);
    table.advance(now + 1h, 1000);
    EXPECT_EQ(table.bytes(), 0u);
}

// ---- listings ---------------------------------------------------------------------------------------------

TEST_F(IdempotencyTableCase, TheIndexOfUnknownOutcomeKeysFollowsEveryChange) {
    IdempotencyTable table({}, kAnchor, 1);
    const auto unknown = [&] {
        std::set<Digest> keys;
        table.visit_unknown({}, [&](const Digest& key, const KeyState&) { return keys.insert(key).second; });
        EXPECT_EQ(keys.size(), table.counts().unknown);
        return keys;
    };
    policy.lease = 10s;
    std::vector<Owner> owners;
    for (std::uint64_t key = 0; key < 6; ++key)
        owners.push_back(acquire(table, key, t0));
    table.aborted(digest_of(0), owners[0], t0);
    EXPECT_THAT(unknown(), ElementsAre(digest_of(0)));
    table.advance(t0 + 10s, 100);
    EXPECT_EQ(unknown().size(), 6u);
    EXPECT_TRUE(table.renewed(digest_of(1), owners[1], 10s, t0 + 25s));
    finish(table, 2, owners[2], 1, t0 + 25s);
    table.resolve(digest_of(3), Resolution::kExecuted, t0 + 25s);
    free_key(table, 4, t0 + 30s);
    policy.on_lost_owner = OnLostOwner::kReexecute;
    acquire(table, 5, t0 + 30s);
    EXPECT_THAT(unknown(), ElementsAre(digest_of(0)));
    table.advance(t0 + 2h, 100);
    EXPECT_THAT(unknown(), IsEmpty());
}

TEST_F(IdempotencyTableCase, AScanMissesNoKeyWhileTheTableGrows) {
    IdempotencyTable table({}, kAnchor, 1);
    std::set<Digest> missing;
    std::uint64_t keys = 0;
    for (; keys < 100; ++keys) {
        acquire(table, keys, t0);
        missing.insert(digest_of(keys));
    }
    std::set<std::size_t> sizes;
    for (std::optional<ScanPosition> at = ScanPosition{}; at;) {
        sizes.insert(at->buckets);
        at = table.scan(*at, 10, [&](const Digest& key, const KeyState&) { return missing.erase(key) == 0; });
        for (int i = 0; i < 10 && keys < 1000; ++i)
            acquire(table, keys++, t0);
    }
    EXPECT_THAT(missing, IsEmpty());
    EXPECT_GT(sizes.size(), 2u) << "the table was not rehashed";
}

// ---- the log ----------------------------------------------------------------------------------------------

TEST_F(IdempotencyTableCase, TheOldestPositionIsOfTheOldestKeyThatIsStillNeeded) {
    IdempotencyTable table({}, kAnchor, 1);
    const auto oldest = [&] { return table.oldest() ? table.oldest()->position : 0; };
    EXPECT_EQ(table.oldest(), std::nullopt);
    const Owner a = acquire(table, 1, t0);
    const Owner b = acquire(table, 2, t0);
    EXPECT_EQ(oldest(), 0u);
    table.located(digest_of(1), a.generation, 10);
    table.located(digest_of(2), b.generation, 20);
    EXPECT_EQ(oldest(), 10u);
    EXPECT_EQ(table.oldest()->key, digest_of(1));
    // The claim is needed until the response is durable too.
    finish(table, 1, a, 1, t0);
    EXPECT_EQ(oldest(), 10u);
    table.located(digest_of(1), a.generation, 30);
    EXPECT_EQ(oldest(), 20u);
    table.released(digest_of(2), b, t0);
    EXPECT_EQ(oldest(), 30u);
    // Positions for generations that are no longer current are ignored.
    table.located(digest_of(2), b.generation, 40);
    table.located(digest_of(1), {77}, 50);
    EXPECT_EQ(oldest(), 30u);
    table.advance(t0 + 1h, 10);
    EXPECT_EQ(table.oldest(), std::nullopt);
}

TEST_F(IdempotencyTableCase, KeysAreVisitedFromTheOldestPositionOn) {
    IdempotencyTable table({}, kAnchor, 1);
    for (std::uint64_t key = 1; key <= 4; ++key) {
        const Owner owner = acquire(table, key, t0);
        if (key != 3) table.located(digest_of(key), owner.generation, key * 10);  // key 3 is not logged
        if (key == 1) {
            finish(table, key, owner, 1, t0);
            table.located(digest_of(key), owner.generation, 15);
        }
    }
    std::vector<Digest> visited;
    table.visit_oldest([&](const Digest& key, const KeyState& state) {
        EXPECT_EQ(state.phase, visited.empty() ? KeyPhase::kDone : KeyPhase::kInFlight);
        visited.push_back(key);
        return visited.size() < 2;
    });
    EXPECT_EQ(visited, (std::vector<Digest>{digest_of(1), digest_of(2)}));
}

TEST_F(IdempotencyTableCase, ReexecutedKeyKeepsItsOldRecordUntilTheNewClaimIsDurable) {
    policy.on_lost_owner = OnLostOwner::kReexecute;
    IdempotencyTable table({}, kAnchor, 1);
    const Owner first = acquire(table, 1, t0);
    table.located(digest_of(1), first.generation, 10);
    table.aborted(digest_of(1), first, t0);
    const Owner second = acquire(table, 1, t0 + 30s);
    table.located(digest_of(1), first.generation, 20);  // the abort's record arrives late
    EXPECT_EQ(table.oldest()->position, 10u);
    table.located(digest_of(1), second.generation, 30);
    EXPECT_EQ(table.oldest()->position, 30u);
}

TEST_F(IdempotencyTableCase, ARestartRebuildsTheTableFromTheLog) {
    policy.on_lost_owner = OnLostOwner::kReexecute;
    IdempotencyTable before({}, kAnchor, 1);
    std::vector<Record> log;
    const auto keep = [&](const auto& effects) {
        if (effects.persist) log.push_back(*effects.persist);
    };
    std::map<std::uint64_t, Owner> owners;
    for (std::uint64_t key = 1; key <= 6; ++key) {
        const ClaimRequestEffects effects = claim(before, key, t0);
        owners[key] = std::get<Forward>(effects.result).owner;
        keep(effects);
    }
    keep(before.completed(digest_of(1), owners[1], {201, body_of(5)}, t0));
    keep(before.completed(digest_of(2), owners[2], {202, nullptr}, t0));
    keep(before.released(digest_of(3), owners[3], t0));
    keep(before.aborted(digest_of(4), owners[4], t0));
    keep(before.aborted(digest_of(5), owners[5], t0));
    keep(free_key(before, 5, t0 + 30s));
    keep(claim(before, 4, t0 + 30s));  // re-executed; 6 stays in flight

    const Instant later{7s};
    const ClockAnchor anchor{later, {kAnchor.wall.unix_micros + 60'000'000}};
    IdempotencyTable after({}, anchor, 2);
    for (std::size_t i = 0; i < log.size(); ++i) {
        after.recover(log[i], 100 + i, later);
    }
    EXPECT_EQ(after.counts().done, 2u);
    EXPECT_EQ(after.counts().unknown, 2u);
    EXPECT_EQ(after.counts().in_flight, 0u);
    EXPECT_EQ(after.oldest()->position, 105u);  // the claim of 6
    EXPECT_EQ(std::get<Replay>(claim(after, 1, later).result).response->body, "xxxxx");
    EXPECT_EQ(std::get<Conflict>(claim(after, 2, later).result).status, 202);
    policy.on_lost_owner = OnLostOwner::kReject;
    EXPECT_EQ(std::get<OutcomeUnknown>(claim(after, 4, later).result).why, UnknownReason::kRestart);
    EXPECT_EQ(std::get<OutcomeUnknown>(claim(after, 6, later).result).why, UnknownReason::kRestart);
    const Forward fresh = std::get<Forward>(claim(after, 3, later).result);
    EXPECT_EQ(fresh.owner.generation, Generation{8});
    EXPECT_TRUE(std::holds_alternative<Forward>(claim(after, 5, later).result));
}

TEST_F(IdempotencyTableCase, RecoveryDropsWhatIsExpiredAndTakesMoreThanTheBound) {
    IdempotencyTable before({}, kAnchor, 1);
    std::vector<Record> log;
    for (std::uint64_t key = 0; key < 20; ++key) {
        const Instant now = t0 + std::chrono::minutes(key);
        log.push_back(
            *before.completed(digest_of(key), acquire(before, key, now), {200, body_of(1)}, now).persist);
    }
    const TableLimits small = limits_for(5, 64);
    const Instant now = t0 + 1h + 9min;  // ten keys have expired
    IdempotencyTable after(small, kAnchor, 1);
    for (std::size_t i = 0; i < log.size(); ++i) {
        after.recover(log[i], i, now);
    }
    EXPECT_EQ(after.counts().done, 10u);
    EXPECT_EQ(after.oldest()->position, 10u);
    EXPECT_GT(after.bytes(), small.bytes_max.value);
    EXPECT_TRUE(std::holds_alternative<StoreFull>(claim(after, 99, now).result));
    EXPECT_EQ(std::get<Conflict>(claim(after, 15, now).result).why, ConflictReason::kDoneNotReplayable);
    EXPECT_TRUE(std::holds_alternative<Forward>(claim(after, 99, now + 9min).result));
}

TEST_F(IdempotencyTableCase, ExpiredRecordVoidsEarlierLogRecords) {
    IdempotencyTable before({}, kAnchor, 1);
    policy.ttl = 2h;
    const ClaimRequestEffects long_claim = claim(before, 1, t0);
    const Owner owner = std::get<Forward>(long_claim.result).owner;
    before.released(digest_of(1), owner, t0);
    policy.ttl = 1min;
    const ClaimRequestEffects short_claim = claim(before, 1, t0);

    const Instant now = t0 + 10min;
    IdempotencyTable after({}, kAnchor, 1);
    after.recover(*long_claim.persist, 1, now);
    after.recover(*short_claim.persist, 2, now);
    EXPECT_EQ(after.find(digest_of(1)), nullptr);
    // The release of an older claim must not free a newer claim.
    after.recover(*claim(before, 2, now).persist, 3, now);
    after.recover(ReleasedRecord{digest_of(2), {1}}, 4, now);
    EXPECT_EQ(after.find(digest_of(2))->phase, KeyPhase::kUnknown);
}

}  // namespace
}  // namespace outrider::idempotency::idempotency_table_test
