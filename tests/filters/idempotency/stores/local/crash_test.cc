// Tests these guarantees across crashes and failing or full disks, for any seed and any crash point:
//   * a key that was forwarded is not forwarded again within its TTL, unless its release was reported
//   * a response that was reported as recorded is replayed, and never a different one
//   * a key whose release was confirmed, or that was never forwarded, is free
// (A key is free only while the disk works. After a crash during its claim's write, a key that was never
// forwarded may read as unknown.)
#include <map>
#include <optional>
#include <string>
#include <vector>

#include <gtest/gtest.h>

#include "base/random.h"
#include "filters/idempotency/stores/local/engine.h"
#include "tests/base/draw.h"
#include "tests/base/wal/virtual_disk.h"
#include "tests/filters/idempotency/stores/local/engine_fixture.h"

namespace outrider::idempotency::test::local_crash_test {
namespace {
using namespace std::chrono_literals;

struct Seen {
    std::uint64_t forwarded = 0, replayed = 0, unknown = 0, refused = 0, waited = 0, crashes = 0,
                  undurable = 0;
};

class Model {
  public:
    Model(std::uint64_t seed, std::uint64_t keys, Seen& seen)
        : disk(seed), store(disk), random_(seed * 7 + 1), key_count_(keys), seen_(seen) {
        store.segment_bytes = 8 << 10;
        store.settings.max_memory = {1 << 20};
        store.settings.sync = config::SyncMode::kGroup;
        store.policy = {.ttl = 1000h, .attempt = 100h, .wait_timeout = 1h};
    }

    wal::VirtualDisk disk;
    EngineOnDisk store;

    // Runs one round with commands of several clients, and checks their replies.
    void round() {
        std::vector<Command> commands;
        const std::uint64_t count = 1 + random_.below(6);
        for (std::uint64_t i = 0; i < count; ++i) {
            if (random_.below(2) == 0 || owners_.empty()) {
                const std::uint64_t key = random_.below(key_count_);
                asked_.emplace(next_slot_, key);
                commands.push_back({{1, next_slot_++},
                                    ClaimCommand{{digest(key), digest(99), digest(key)},
                                                 store.policy,
                                                 {next_slot_},
                                                 Instant(store.time)}});
            } else {
                commands.push_back(report());
            }
        }
        store.time += 100ms;
        for (const Reply& reply : store.round(std::move(commands)))
            hear(reply);
    }

    void crash() {
        ++seen_.crashes;
        store.stop();
        disk.power_loss();
        disk.faults = {};
        disk.capacity = UINT64_MAX;
        owners_.clear();
        asked_.clear();
        told_.clear();
        ASSERT_EQ(store.start(), "");
    }

    void check_all() {
        for (auto& [key, known] : keys_) {
            SCOPED_TRACE("key " + std::to_string(key));
            const Reply reply = store.ask(key);
            if (known.done) {
                const auto* replay = result_in<Replay>(reply);
                ASSERT_NE(replay, nullptr) << "a recorded response is lost";
                EXPECT_EQ(replay->response->body, *known.done);
            } else if (known.forwarded) {
                EXPECT_EQ(result_in<Forward>(reply), nullptr) << "executed twice";
            }
            if (const auto* forward = result_in<Forward>(reply)) {
                EXPECT_FALSE(known.forwarded);
                const Reply released = store.tell(key, forward->owner, Released{});
                EXPECT_TRUE(std::get<SettledReply>(released.what).durable);
                known = {};
            } else if (known.free) {
                ADD_FAILURE() << "a key that was released is not free";
            }
        }
        for (const std::string& damage : store.engine->status().damage)
            EXPECT_EQ(damage.find("missing"), std::string::npos) << "a crash looks like a loss: " << damage;
    }

    std::size_t parked() const { return asked_.size(); }

    // Finishes everything in flight. The disk must be working.
    void finish() {
        store.pass_time(2min);
        while (!owners_.empty()) {
            std::vector<Command> commands;
            commands.push_back(report());
            for (const Reply& reply : store.round(std::move(commands)))
                hear(reply);
        }
        store.time += 2h;  // beyond wait_timeout
        for (const Reply& reply : store.round({}))
            hear(reply);
        EXPECT_TRUE(asked_.empty()) << "commands without a reply";
        EXPECT_TRUE(told_.empty()) << "reports without a reply";
    }

  private:
    struct Known {
        bool forwarded = false;           // and not reported as released
        bool free = false;                // released, durably
        std::optional<std::string> done;  // confirmed
    };
    struct Report_ {
        std::uint64_t key = 0;
        std::optional<std::string> body;
        bool released = false;
    };

    Command report() {
        const std::size_t at = random_.below(owners_.size());
        const auto [key, owner] = owners_[at];
        owners_.erase(owners_.begin() + static_cast<std::ptrdiff_t>(at));
        Report_ told{.key = key, .body = {}, .released = false};
        Report what = Aborted{};
        enum Ending { kCompleted, kReleased, kAborted };
        const Ending ending = draw_case<Ending>(random_, {{kCompleted, 2}, {kReleased, 1}, {kAborted, 1}});
        if (ending == kCompleted) {
            told.body = std::to_string(++responses_) + std::string(random_.below(700), 'x');
            what = Completed{{200, response(*told.body)}};
        } else if (ending == kReleased) {
            told.released = true;
            what = Released{};
            // From now on, a duplicate may run, whether or not the store learns of the release.
            keys_[key].forwarded = false;
        }
        told_.emplace(next_slot_, told);
        return {{1, next_slot_++}, SettleCommand{digest(key), owner, std::move(what)}};
    }

    void hear(const Reply& reply) {
        const std::uint32_t slot = reply.ticket.slot;
        if (const auto* settled = std::get_if<SettledReply>(&reply.what)) {
            ASSERT_EQ(told_.count(slot), 1u);
            const Report_ told = told_.at(slot);
            told_.erase(slot);
            Known& known = keys_[told.key];
            if (!settled->durable) ++seen_.undurable;
            if (told.body && settled->durable && settled->settled == Settled::kRecorded)
                known.done = told.body;
            if (told.released && settled->durable && !known.forwarded) known.free = true;
            return;
        }
        ASSERT_EQ(asked_.count(slot), 1u) << "replied twice";
        const std::uint64_t key = asked_.at(slot);
        asked_.erase(slot);
        Known& known = keys_[key];
        if (reply.parked > Duration(0)) ++seen_.waited;
        if (const auto* forward = result_in<Forward>(reply)) {
            EXPECT_FALSE(known.forwarded) << "key " << key << " is executed twice";
            EXPECT_FALSE(known.done.has_value());
            known = {.forwarded = true, .free = false, .done = {}};
            owners_.emplace_back(key, forward->owner);
            ++seen_.forwarded;
        } else if (const auto* replay = result_in<Replay>(reply)) {
            EXPECT_EQ(replay->response->body, known.done.value_or(replay->response->body));
            known.free = false;
            ++seen_.replayed;
        } else if (result_in<StoreFailed>(reply) != nullptr) {
            known.free = false;  // its claim may be logged
            ++seen_.refused;
        } else {
            if (result_in<OutcomeUnknown>(reply) != nullptr) ++seen_.unknown;
        }
    }

    Random random_;
    const std::uint64_t key_count_;
    Seen& seen_;
    std::uint32_t next_slot_ = 0;
    std::uint64_t responses_ = 0;
    std::map<std::uint64_t, Known> keys_;
    std::map<std::uint32_t, std::uint64_t> asked_;
    std::map<std::uint32_t, Report_> told_;
    std::vector<std::pair<std::uint64_t, Owner>> owners_;
};

// Runs the same rounds repeatedly, and cuts the power at each successive disk change.
void lose_power_at_every_point(std::uint64_t pack_bytes) {
    Seen seen;
    bool died = true;
    std::uint64_t changes = 1;
    for (; died; ++changes) {
        SCOPED_TRACE("change " + std::to_string(changes));
        Model model(11, 80, seen);
        model.store.pack_bytes = pack_bytes;
        ASSERT_EQ(model.store.start(), "");
        model.disk.die_after(changes);
        for (int i = 0; i < 150 && !model.disk.dead(); ++i)
            model.round();
        died = model.disk.dead();
        model.crash();
        model.check_all();
        if (testing::Test::HasFailure()) return;
    }
    EXPECT_GT(changes, 100u);
    EXPECT_GT(seen.replayed, 0u);
    EXPECT_GT(seen.waited, 0u);
}

void run_on_failing_disks(std::uint64_t pack_bytes) {
    Seen seen;
    for (std::uint64_t seed = 1; seed <= 300; ++seed) {
        SCOPED_TRACE("seed " + std::to_string(seed));
        Model model(seed, 12 + seed % 50, seen);
        model.store.pack_bytes = pack_bytes;
        Random random(seed);
        ASSERT_EQ(model.store.start(), "");
        for (int life = 0; life < 4; ++life) {
            model.disk.faults = {.short_write = random.below(3) * 20,
                                 .write_error = random.below(3) * 20,
                                 .sync_error = random.below(3) * 30,
                                 .directory_sync_error = random.below(2) * 10,
                                 .name_error = random.below(2) * 10};
            for (int i = 0; i < 80; ++i) {
                // The disk is full for a while.
                if (random.below(20) == 0)
                    model.disk.capacity = random.below(2) == 0 ? model.disk.used() : UINT64_MAX;
                if (random.below(10) == 0)
                    model.store.pass_time(std::chrono::milliseconds(random.below(3000)));
                model.round();
            }
            if (life == 3) break;
            model.crash();
            model.check_all();
            if (testing::Test::HasFailure()) return;
        }
        model.disk.faults = {};
        model.disk.capacity = UINT64_MAX;
        model.finish();
        model.crash();
        model.check_all();
        if (testing::Test::HasFailure()) return;
    }
    EXPECT_GT(seen.forwarded, 1000u);
    EXPECT_GT(seen.replayed, 1000u);
    EXPECT_GT(seen.unknown, 100u);
    EXPECT_GT(seen.refused, 100u);
    EXPECT_GT(seen.waited, 100u);
    EXPECT_GT(seen.undurable, 100u);
}

TEST(LocalCrash, SurvivesAPowerLossAtEveryPoint) {
    lose_power_at_every_point(Archiver::kFileBytesMax);
}

TEST(LocalCrash, SurvivesAPowerLossAtEveryPointWhileKeysAreArchived) {
    lose_power_at_every_point(2 << 10);
}

TEST(LocalCrash, GuaranteeHoldsWithAnyDiskBehavior) {
    run_on_failing_disks(Archiver::kFileBytesMax);
}

TEST(LocalCrash, GuaranteeHoldsWithAnyDiskBehaviorWhileArchiving) {
    run_on_failing_disks(2 << 10);
}

}  // namespace
}  // namespace outrider::idempotency::test::local_crash_test
