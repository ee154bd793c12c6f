// Tries what takes too long with real processes, and what sim_rollout does not vary.
#include "control/rollout/participant.h"

#include <gmock/gmock.h>

#include "base/overloaded.h"

namespace outrider::rollout::participant_test {
namespace {

// Carries out each effect at once. The quorum has the one key `key`.
class Shell : public testing::Test {
  protected:
    void run(Duration since_start) {
        const Instant now{1h + since_start};
        while (const auto effect = core.poll(now, condition)) {
            std::visit(
                Overloaded{[&](const Participant::SendTxn&) {
                               core.presence().on_response(
                                   now, {{2}, {{key, {2}, {2}, 1, encode(Current{id}), {}}}});
                           },
                           [&](const Participant::Fetch&) { core.on_text(now, id, text); },
                           [&](const Participant::Check& check) { core.on_checked(check.round, {}, {}); },
                           [&](const Participant::Save& save) {
                               disk = save.saved;
                               core.on_saved(disk_error);
                           },
                           [&](const Participant::Serve& serve) { core.on_served(now, serve.version, {}); }},
                *effect);
        }
    }

    const Keys keys{"", "ledger"};
    std::string key = keys.current();
    std::string text = "routes";
    VersionId id{17, sha256_of(text)};
    std::string disk_error;
    Saved disk;
    Participant::Condition condition;
    Participant core{{keys, "a", "1", "0"}, {}, Instant{1h}};
};

TEST_F(Shell, AVersionIsOnProbationForAMinute) {
    run(0s);
    run(59s);
    EXPECT_EQ(disk.trying, id);
    EXPECT_EQ(core.wake_at(Instant{1h + 59s}), Instant{1h + 60s});
    run(60s);
    EXPECT_EQ(disk.trying, VersionId{});
    EXPECT_EQ(disk.served.id, id);
}

TEST_F(Shell, ADrainEndsTheProbation) {
    run(0s);
    condition.draining = true;
    run(1s);
    EXPECT_EQ(disk.trying, VersionId{});
}

TEST_F(Shell, ABrokenDiskCostsTheYesAndNothingElse) {
    key = keys.next();
    disk_error = "no space";
    run(0s);
    EXPECT_EQ(core.report().why, Lines{"no space"});
    key = keys.current();
    core.presence().on_changed();
    run(1s);
    EXPECT_EQ(core.serving().id, id);
    EXPECT_EQ(core.report().why, Lines{});
}

TEST_F(Shell, ABrokenDiskDoesNotStopACommittedVersion) {
    disk_error = "no space";
    run(0s);
    EXPECT_EQ(core.serving().id, id);
}

TEST_F(Shell, ATextWithAnotherHashIsNotServed) {
    text = "forged";
    run(0s);
    EXPECT_EQ(core.serving().id.number, 0U);
    EXPECT_THAT(core.not_ready(), testing::HasSubstr("SHA-256"));
}

TEST_F(Shell, ATextThatIsTooLargeIsNotServed) {
    text.resize(kTextBytesMax + 1);
    id.sha256 = sha256_of(text);
    run(0s);
    EXPECT_THAT(core.not_ready(), testing::HasSubstr("larger than 512 KiB"));
}

}  // namespace
}  // namespace outrider::rollout::participant_test
