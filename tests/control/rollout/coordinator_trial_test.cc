#include <gmock/gmock.h>

#include "control/rollout/coordinator.h"

namespace outrider::rollout::coordinator_trial_test {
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

    std::vector<std::string> canaries() {
        while (next_.canaries.empty() && step())
            continue;
        return next_.canaries;
    }
    // Returns the last line.
    std::string finish() {
        while (step())
            continue;
        return coordinator_.take_lines().back().text;
    }
    Duration elapsed() const { return now_ - kStart; }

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
            if (members_[i].has_alert) report.health.alerts.push_back({"endpoints app"});
            report.counts.version = next_.id.number;
            report.counts.canary = listed(next_.canaries, name);
            report.counts.millis = static_cast<std::uint64_t>(elapsed() / kReportEvery) * 5000;
            report.serves = report.counts.canary ? next_.id.number : 0;
            set(keys_.registry() + name, encode(Registration{name, "a:1", members_[i].ready}), {9});
            set(keys_.reports() + name, encode(report), {9});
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
};

TEST(Trial, DrawsCanariesThatGetRequests) {
    for (std::uint64_t seed = 0; seed < 8; ++seed) {
        EXPECT_THAT(Rollout({{0}, {12}, {900}, {12}, {1200}}, 1, seed).canaries(),
                    ElementsAre(AnyOf("2", "4")));
        EXPECT_THAT(Rollout({{0}, {0}, {600, false}}, 1, seed).canaries(), ElementsAre("2"));
    }
}

TEST(Trial, PrefersCanariesThatAreReadyAndHaveNoAlert) {
    for (std::uint64_t seed = 0; seed < 8; ++seed)
        EXPECT_THAT(Rollout({{600, false}, {600}, {600, true, true}}, 1, seed).canaries(), ElementsAre("1"));
}

TEST(Trial, LeavesABusySidecarForTheComparison) {
    for (std::uint64_t seed = 0; seed < 8; ++seed) {
        EXPECT_THAT(Rollout({{600}, {600}, {0}, {0}}, 2, seed).canaries(),
                    ElementsAre(AnyOf("0", "1"), AnyOf("2", "3")));
    }
}

TEST(Trial, BeginsAlthoughNoSidecarIsReady) {
    EXPECT_THAT(Rollout({{0, false}, {0, false}}, 1).canaries(), Contains(AnyOf("0", "1")));
}

TEST(Trial, IsRolledBackAfterThreeWatchPeriodsWithoutRequests) {
    Rollout rollout({{}, {}, {}}, 1);
    EXPECT_THAT(rollout.finish(), HasSubstr("too few requests: 0 of 50"));
    EXPECT_GE(rollout.elapsed(), 60s);
    EXPECT_LE(rollout.elapsed(), 60s + kReportEvery);
}

TEST(Coordinator, RefusesALossThatOlderSidecarsAccept) {
    EXPECT_EQ(Rollout({{}, {}}, 1, 1, "this needs --allow callers").finish(), "this needs --allow callers");
}

}  // namespace
}  // namespace outrider::rollout::coordinator_trial_test
