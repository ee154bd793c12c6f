#include <functional>

#include <gmock/gmock.h>

#include "control/rollout/coordinator.h"

namespace outrider::rollout::coordinator_canary_phase_test {
namespace {

using testing::AnyOf;
using testing::Contains;
using testing::ElementsAre;
using testing::HasSubstr;

struct Member {
    std::uint64_t per_minute = 0;
    bool ready = true;
    bool has_alert = false;
};

// Runs a coordinator among sidecars named "0", "1" and so on. They accept the version and get no requests.
class Rollout {
  public:
    Rollout(std::vector<Member> members, std::size_t canaries, std::uint64_t seed = 1,
            const std::string& objection = {})
        : members_(std::move(members)), coordinator_(plan_with(canaries, objection), {7}, seed, kStart) {}
    // Rolls out to three sidecars with --now.
    explicit Rollout(const Lines& without)
        : members_(3), coordinator_(plan_without(without), {7}, 1, kStart) {}

    std::vector<std::string> canaries() {
        while (next_.canaries.empty() && step())
            continue;
        return next_.canaries;
    }
    // Runs the rollout to its end, and returns the last line of output.
    std::string finish() {
        while (step())
            continue;
        const std::vector<Command::Line> lines = coordinator_.take_lines();
        for (const Command::Line& line : lines)
            output += line.step + " " + line.text + "\n";
        return lines.back().text;
    }
    std::optional<Command::Outcome> outcome() const { return coordinator_.outcome(); }
    const Current& current() const { return current_; }
    void interrupt() { coordinator_.abort(now_, "interrupted"); }
    Duration elapsed() const { return now_ - kStart; }

    // Changes each report before it is written. `process` is the sidecar's name; clearing it ends the lease.
    std::function<void(Report&)> edit = [](Report&) {};
    std::string output;

  private:
    static constexpr Instant kStart{100s};

    static Plan plan_with(std::size_t canaries, const std::string& objection) {
        Plan plan;
        plan.objection = objection;
        plan.keys = {"", "ledger"};
        plan.text = "routes";
        plan.canary_count = canaries;
        plan.watch = 20s;
        return plan;
    }

    static Plan plan_without(const Lines& without) {
        Plan plan = plan_with(0, "");
        plan.canary_phase = false;
        plan.without = without;
        return plan;
    }

    void set(const std::string& key, const std::string& value, store::LeaseId lease) {
        stored_[key] = {key, {2}, {2}, 1, value, lease};
    }

    void write_reports() {
        for (std::size_t i = 0; i < members_.size(); ++i) {
            const std::string name = std::to_string(i);
            Report report;
            report.process = name;
            report.checked = next_.id;
            report.requests_per_minute = members_[i].per_minute;
            if (members_[i].has_alert) report.health.alerts.push_back({"endpoints_unusable app"});
            report.counts.version = next_.id.number;
            report.counts.canary = listed(next_.canaries, name);
            report.counts.millis = static_cast<std::uint64_t>(elapsed() / kReportEvery) * 5000;
            report.serves = report.counts.canary ? next_.id.number : current_.id.number;
            edit(report);
            set(keys_.registry() + name, encode(Registration{name, "a:1", members_[i].ready}), {9});
            set(keys_.reports() + name, encode(report), {9});
            if (report.process.empty()) stored_.erase(keys_.registry() + name);
        }
    }

    bool step() {
        const auto txn = coordinator_.poll(now_ += 250ms);
        if (!txn) return !coordinator_.outcome();
        for (const store::Op& op : txn->success) {
            if (const auto* put = std::get_if<store::PutRequest>(&op.request))
                set(put->key, put->value, put->lease);
            if (const auto* drop = std::get_if<store::DeleteRequest>(&op.request))
                stored_.erase(drop->range.key);
        }
        const auto next = stored_.find(keys_.next());
        decode(next == stored_.end() ? "" : next->second.value, next_);
        if (stored_.contains(keys_.current())) decode(stored_[keys_.current()].value, current_);
        write_reports();
        TxnResult reply{{2}, {}};
        for (const auto& [key, entry] : stored_)
            reply.keys.push_back(entry);
        coordinator_.on_response(now_, reply);
        return elapsed() < 300s;
    }

    const std::vector<Member> members_;
    const Keys keys_{"", "ledger"};
    Coordinator coordinator_;
    Instant now_ = kStart;
    std::map<std::string, store::KeyValue> stored_;
    Next next_;
    Current current_;
};

TEST(CanaryPhase, DrawsCanariesThatGetRequests) {
    for (std::uint64_t seed = 0; seed < 8; ++seed) {
        EXPECT_THAT(Rollout({{0}, {12}, {900}, {12}, {1200}}, 1, seed).canaries(),
                    ElementsAre(AnyOf("2", "4")));
        EXPECT_THAT(Rollout({{0}, {0}, {.per_minute = 600, .ready = false}}, 1, seed).canaries(),
                    ElementsAre("2"));
    }
}

TEST(CanaryPhase, PrefersCanariesThatAreReadyAndHaveNoAlert) {
    for (std::uint64_t seed = 0; seed < 8; ++seed)
        EXPECT_THAT(Rollout({{.per_minute = 600, .ready = false},
                             {600},
                             {.per_minute = 600, .ready = true, .has_alert = true}},
                            1, seed)
                        .canaries(),
                    ElementsAre("1"));
}

TEST(CanaryPhase, LeavesABusySidecarForTheComparison) {
    for (std::uint64_t seed = 0; seed < 8; ++seed) {
        EXPECT_THAT(Rollout({{600}, {600}, {0}, {0}}, 2, seed).canaries(),
                    ElementsAre(AnyOf("0", "1"), AnyOf("2", "3")));
    }
}

TEST(CanaryPhase, BeginsAlthoughNoSidecarIsReady) {
    EXPECT_THAT(Rollout({{.per_minute = 0, .ready = false}, {.per_minute = 0, .ready = false}}, 1).canaries(),
                Contains(AnyOf("0", "1")));
}

TEST(CanaryPhase, IsRolledBackAfterThreeWatchPeriodsWithoutRequests) {
    Rollout rollout({{}, {}, {}}, 1);
    EXPECT_THAT(rollout.finish(), HasSubstr("too few requests: 0 of 50"));
    EXPECT_GE(rollout.elapsed(), 60s);
    EXPECT_LE(rollout.elapsed(), 60s + kReportEvery);
}

TEST(CanaryPhase, NamesTheChangedRoutesThatNoCanaryHasTried) {
    Rollout rollout({{}, {}, {}}, 2);
    rollout.edit = [](Report& report) {
        report.counts.all.requests = report.counts.millis / 50;
        report.counts.layout = 1;
        report.counts.untried = {{7, "refund"}, {8, "export"}};
        report.counts.untried[static_cast<RouteId>(std::stoi(report.process))] = "tried by the other canary";
    };
    EXPECT_EQ(rollout.finish(), "3 sidecars serve version 1");
    EXPECT_THAT(rollout.output, HasSubstr("check them yourself: export, refund\n"));
}

TEST(Coordinator, RefusesAWeakeningChangeThatOlderSidecarsAccept) {
    EXPECT_EQ(Rollout({{}, {}}, 1, 1, "this needs --allow callers").finish(), "this needs --allow callers");
}

TEST(Commit, IsPartialIfGossipSeesASidecarWithoutTheVersionForTenSeconds) {
    Rollout rollout(Lines{"excused"});
    rollout.edit = [](Report& report) { report.unregistered = {{"excused", 0}, {"far", 0}}; };
    EXPECT_THAT(rollout.finish(), HasSubstr("3 sidecars serve version 1, but not far."));
    EXPECT_EQ(rollout.outcome(), Command::Outcome::kPartial);
    EXPECT_GE(rollout.elapsed(), 10s);
    EXPECT_LE(rollout.elapsed(), 12s);
}

TEST(Commit, IsDoneIfACutOffSidecarFollowsInTime) {
    Rollout rollout(Lines{});
    rollout.edit = [&](Report& report) { report.unregistered["far"] = rollout.elapsed() < 9s ? 0 : 1; };
    EXPECT_EQ(rollout.finish(), "4 sidecars serve version 1");
}

TEST(Commit, IsPartialIfARegisteredSidecarLacksTheVersionAndIsNotExcused) {
    for (const bool excused : {false, true}) {
        Rollout rollout(excused ? Lines{"1"} : Lines{});
        rollout.edit = [](Report& report) {
            if (report.process == "1") report.serves = 0;
        };
        rollout.finish();
        EXPECT_EQ(rollout.outcome(), excused ? Command::Outcome::kDone : Command::Outcome::kPartial);
    }
}

TEST(Commit, IsPartialIfASidecarCannotSwitch) {
    Rollout rollout(Lines{});
    rollout.edit = [&](Report& report) {
        if (report.process != "1" || report.serves == 0) return;
        report.serves = 0;
        report.checked = rollout.current().id;
        report.why = {"no such store"};
    };
    EXPECT_THAT(rollout.finish(), HasSubstr("but not 1."));
}

TEST(Commit, IsDoneIfASidecarDiedAfterItsVote) {
    Rollout rollout(Lines{});
    rollout.edit = [&](Report& report) {
        if (report.process != "1") return;
        report.serves = 0;
        if (rollout.elapsed() > kLease + 2s) report.process.clear();
    };
    EXPECT_EQ(rollout.finish(), "2 sidecars serve version 1");
    EXPECT_THAT(rollout.output, HasSubstr("warning 1: vanished without version 1"));
}

TEST(Commit, IsPartialIfItsWaitIsInterrupted) {
    Rollout rollout(Lines{});
    rollout.edit = [&](Report& report) {
        report.serves = 0;
        if (rollout.elapsed() == 5s) rollout.interrupt();
    };
    rollout.finish();
    EXPECT_EQ(rollout.outcome(), Command::Outcome::kPartial);
}

// Turns the report into that of a member of a group whose guarded routes get 20 requests per second.
void join_group(Report& report, const std::string& group, const std::string& leader) {
    report.changed_groups.push_back(group);
    report.counts.all.requests = report.counts.millis / 50;
    if (report.process == leader) {
        report.health.leads.push_back(group);
        report.counts.served_groups.push_back(group);
    } else {
        report.counts.forwarded_groups.push_back(group);
    }
}

TEST(CanaryPhase, HasALeaderOfEachChangedGroupAsACanary) {
    Rollout rollout({{900}, {600}, {0}, {900}}, 1);
    rollout.edit = [](Report& report) {
        join_group(report, "a", "1");
        join_group(report, "b", "2");
        if (report.process == "3") report.health.leads = {"another"};
        // Another sidecar's report is enough to show that the group changes.
        if (report.process == "2") report.changed_groups.clear();
    };
    EXPECT_THAT(rollout.canaries(), ElementsAre("1", "2"));
    EXPECT_EQ(rollout.finish(), "4 sidecars serve version 1");
    EXPECT_THAT(rollout.output, HasSubstr("the leader 1 is a canary: all its writes use the new version"));
    EXPECT_LT(rollout.elapsed(), 25s);
}

TEST(CanaryPhase, EndsAlthoughEverySidecarLeads) {
    Rollout rollout({{}, {}}, 1);
    rollout.edit = [](Report& report) {
        join_group(report, "a", "0");
        join_group(report, "b", "1");
    };
    EXPECT_EQ(rollout.finish(), "2 sidecars serve version 1");
}

TEST(CanaryPhase, ReachesANewLeaderOnlyAfterItsPeriodAndThenRestarts) {
    Rollout rollout({{}, {}, {}}, 1);
    rollout.edit = [&](Report& report) {
        join_group(report, "g", rollout.elapsed() < 3s ? "0" : "1");
        EXPECT_FALSE(report.process == "1" && report.counts.canary && rollout.elapsed() < 20s);
    };
    EXPECT_EQ(rollout.finish(), "3 sidecars serve version 1");
    EXPECT_THAT(rollout.output, HasSubstr("0, 1: version 1 for 20s"));
    EXPECT_GE(rollout.elapsed(), 40s);
}

TEST(CanaryPhase, FindsTheLeaderOfThePartitionThatHasTheRequests) {
    Rollout rollout({{900}, {0}, {600}}, 1);
    rollout.edit = [](Report& report) {
        join_group(report, "g", "2");
        report.health.leads = {report.process == "2" ? "g (40 partitions)" : "g/" + report.process};
        if (report.counts.millis == 0) report.counts.served_groups.clear();
    };
    EXPECT_THAT(rollout.canaries(), ElementsAre("0"));
    EXPECT_EQ(rollout.finish(), "3 sidecars serve version 1");
    EXPECT_THAT(rollout.output, HasSubstr("0, 2: version 1 for 20s"));
}

TEST(CanaryPhase, IsRolledBackIfGuardedRequestsReachNoLeadingCanary) {
    Rollout rollout({{}, {}, {}}, 1);
    rollout.edit = [](Report& report) { join_group(report, "g", "a stranger"); };
    EXPECT_THAT(rollout.finish(), HasSubstr("no leader of group g has tested the version"));
    EXPECT_EQ(rollout.outcome(), Command::Outcome::kFailed);
}

TEST(CanaryPhase, IsNotHeldUpByGuardedRoutesWithoutRequests) {
    for (const char* const leader : {"1", "nobody"}) {
        Rollout rollout({{}, {}, {}}, 1);
        rollout.edit = [&](Report& report) {
            join_group(report, "g", leader);
            report.counts.served_groups.clear();
            report.counts.forwarded_groups.clear();
        };
        EXPECT_EQ(rollout.finish(), "3 sidecars serve version 1");
        EXPECT_THAT(rollout.output, HasSubstr("warning the guarded routes of group g may be untested"));
        EXPECT_LT(rollout.elapsed(), 25s);
    }
}

TEST(CanaryPhase, HasABusyCanaryBesideAnIdleLeader) {
    Rollout rollout({{900}, {0}, {900}}, 1);
    rollout.edit = [](Report& report) { join_group(report, "g", "1"); };
    EXPECT_THAT(rollout.canaries(), AnyOf(ElementsAre("0", "1"), ElementsAre("1", "2")));
}

}  // namespace
}  // namespace outrider::rollout::coordinator_canary_phase_test
