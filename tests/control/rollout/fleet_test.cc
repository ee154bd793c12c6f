#include "control/rollout/fleet.h"

#include <gmock/gmock.h>

#include "control/rollout/presence.h"

namespace outrider::rollout::fleet_test {
namespace {

using testing::ElementsAre;
using testing::Field;
using testing::HasSubstr;
using Severity = Fleet::Severity;

class FleetModel : public testing::Test {
  protected:
    void set(const std::string& key, const std::string& value) {
        keys.keys.push_back({"p/" + key, {1}, {1}, 1, value, {}});
    }
    void add(const std::string& name, const Report& report = {}, bool ready = true) {
        set("registry/" + name, encode(Registration{"1", "10.0.0.1:80", ready}));
        set("reports/" + name, encode(report));
        if (!report.draining) set("seen/" + name, encode(Registration{"1", "10.0.0.1:80"}));
    }
    static Report alerting(bool failing, const std::string& what = "trouble") {
        Report report;
        report.health.alerts = {{"id", failing, what}};
        return report;
    }
    Fleet fleet() const { return fleet_of("p/", keys); }
    Fleet::Service service() const { return fleet().services.at(0); }

    TxnResult keys;
};

TEST_F(FleetModel, SortsServicesAndSidecarsWorstFirst) {
    add("a/well");
    add("b/a");
    add("b/b", alerting(false));
    add("b/c", alerting(true));
    add("c/a", alerting(false));
    const auto named = [](const char* name) { return Field(&Fleet::Service::name, name); };
    EXPECT_THAT(fleet().services, ElementsAre(named("b"), named("c"), named("a")));
    const auto called = [](const char* name) { return Field(&Fleet::Sidecar::name, name); };
    EXPECT_THAT(service().sidecars, ElementsAre(called("c"), called("b"), called("a")));
}

TEST_F(FleetModel, NamesUnregisteredSidecarsThatLackTheVersionFirst) {
    Report report;
    report.unregistered = {{"behind", 1}, {"registered", 1}};
    for (std::size_t i = 0; i < kUnregisteredMax; ++i)
        report.unregistered[std::to_string(i)] = 2;
    set("rollouts/a/current", encode(Current{{2, "ab"}}));
    add("a/registered", report);
    EXPECT_THAT(service().left_behind, ElementsAre("behind"));
    const View view = Keys{"p/", "a"}.view_of(keys);
    EXPECT_THAT(view.left_behind(), ElementsAre("behind"));
    EXPECT_EQ(view.unregistered().size(), kUnregisteredMax - 1);
}

TEST_F(FleetModel, ASeenKeyWithoutARegistrationHasVanished) {
    add("a/lives");
    for (std::size_t i = 0; i <= Fleet::kVanishedMax; ++i)
        set("seen/a/" + std::to_string(i), encode(Registration{"1", "10.0.0.2:80"}));
    EXPECT_EQ(service().severity, Severity::kWarning);
    EXPECT_EQ(service().sidecars.size(), 1U);
    EXPECT_EQ(service().vanished_count, Fleet::kVanishedMax + 1);
    EXPECT_EQ(service().vanished.size(), Fleet::kVanishedMax);
    EXPECT_EQ(service().vanished.front().address, "10.0.0.2:80");
}

TEST_F(FleetModel, AServiceWithoutAReadySidecarFailsUnlessAllDrain) {
    Report drains;
    drains.draining = true;
    drains.health.alerts = {{.id = "sidecar_not_ready", .failing = false, .what = "draining"}};
    add("a/drains", drains, false);
    EXPECT_EQ(service().severity, Severity::kHealthy);
    set("seen/a/dead", "");
    EXPECT_EQ(service().severity, Severity::kFailing);
}

TEST_F(FleetModel, ASuspendedSidecarFails) {
    set("rollouts/a/current", encode(Current{{3, "x"}}));
    Report suspended;
    suspended.checked = {3, "x"};
    suspended.why = {"no store"};
    suspended.no_version = true;
    add("a/suspended", suspended, false);
    EXPECT_TRUE(service().sidecars.at(0).no_version);
    EXPECT_EQ(service().sidecars.at(0).severity, Severity::kFailing);
}

TEST_F(FleetModel, FindsTheProblemsOfASidecarThatReportsNoAlerts) {
    set("rollouts/a/current", encode(Current{{3, "x"}}));
    set("registry/a/old", R"({"ready":false})");
    set("reports/a/old", R"({"serves":2,"checked":3,"sha256":"x","why":["no store"]})");
    EXPECT_THAT(service().sidecars.at(0).problems,
                ElementsAre(Field(&Health::Alert::what, HasSubstr("current version 3: no store")),
                            Field(&Health::Alert::id, "sidecar_not_ready")));
}

TEST_F(FleetModel, ACanaryIsNotBehind) {
    set("rollouts/a/next", R"({"version":1,"by":"ann","canaries":["x"]})");
    Report report;
    report.serves = 1;
    add("a/x", report);
    EXPECT_TRUE(service().sidecars.at(0).canary);
    EXPECT_EQ(service().severity, Severity::kHealthy);
    EXPECT_THAT(service().rollout, HasSubstr("ann is rolling out version 1"));
}

TEST_F(FleetModel, ADryRunIsNoVersion) {
    set("rollouts/a/next", R"({"by":"ann","version":)" + std::to_string(kDryRunsFrom) + "}");
    EXPECT_EQ(service().rollout, "");
}

TEST_F(FleetModel, EscapesAndBoundsEveryText) {
    const std::string hostile = "\x1b[2J\x7f" + std::string(5000, '\a');
    Report report;
    report.outrider = hostile;
    report.health.leads.assign(1000, hostile);
    report.health.alerts.assign(1000, {.id = hostile, .failing = false, .what = hostile});
    add("\xff" + hostile + "/" + hostile, report);
    set("seen/\xff" + hostile + "/\xff" + hostile, encode(Registration{"1", hostile}));
    const std::string json = to_json(fleet());
    EXPECT_THAT(json, testing::Not(testing::ContainsRegex("u001b|u0007|\x7f|\xff")));
    EXPECT_LT(json.size(), 24'000U);
}

TEST(Report, CarriesHealth) {
    Report report, read;
    report.health = {
        Health::Application::kUnhealthy, {"ledger"}, {{.id = "id", .failing = true, .what = "what"}}};
    decode(encode(report), read);
    EXPECT_EQ(read.health, report.health);
}

// The control plane accepts each write immediately, unless it is `down`.
class ReportedHealth : public testing::Test {
  protected:
    ReportedHealth() {
        presence.on_lease({7});
        run(0s, {});
        writes = 0;
    }
    static Health with(const std::string& what) {
        return {.alerts = {{.id = "id", .failing = false, .what = what}}};
    }
    void run(Duration at, const Health& health) {
        const Instant now{1h + at};
        presence.on_health(now, health);
        while (const auto txn = presence.poll(now, {.process = "1", .address = "", .ready = true}, report)) {
            if (down) return presence.on_failure(now);
            for (const store::Op& op : txn->success) {
                const auto* const write = std::get_if<store::PutRequest>(&op.request);
                if (write == nullptr) continue;
                values[write->key] = write->value;
                ++writes;
            }
            TxnResult reply{{2}, {}};
            for (const auto& [key, value] : values)
                reply.keys.push_back({key, {2}, {2}, 1, value, {7}});
            presence.on_response(now, reply);
        }
    }
    const Report& stored() const { return presence.view().sidecars.at("a").report.value; }

    Presence presence{{"", "ledger"}, "a", "1"};
    Report report;
    std::map<std::string, std::string> values;
    bool down = false;
    int writes = 0;
};

TEST_F(ReportedHealth, IsWrittenOnceWhileItStays) {
    for (Duration at = 1s; at < 1h; at += 1s)
        run(at, with("down"));
    EXPECT_EQ(writes, 1);
}

TEST_F(ReportedHealth, ChangesAtMostOnceInFiveSeconds) {
    run(1s, with("one"));
    run(2s, with("two"));
    run(5999ms, {.application = Health::Application::kUnhealthy});
    EXPECT_EQ(stored().health, with("one"));
    run(6s, with("three"));
    EXPECT_EQ(stored().health, with("three"));
    EXPECT_EQ(writes, 2);
}

TEST_F(ReportedHealth, CountsTheFiveSecondsFromALateWrite) {
    down = true;
    run(1s, with("one"));
    down = false;
    run(5s, with("one"));
    run(9s, with("two"));
    EXPECT_EQ(stored().health, with("one"));
    run(10s, with("two"));
    EXPECT_EQ(stored().health, with("two"));
}

TEST_F(ReportedHealth, DelaysNeitherVoteNorLeadershipReports) {
    run(1s, with("one"));
    report.checked = {4, "x"};
    Health leading = with("two");
    leading.leads = {"ledger"};
    run(2s, leading);
    EXPECT_EQ(stored().checked.number, 4U);
    EXPECT_EQ(stored().health.leads, leading.leads);
    EXPECT_EQ(stored().health.alerts, with("one").alerts);
}

TEST_F(ReportedHealth, ChangingCountersAreWrittenWithBackoff) {
    for (Duration at = 1s; at < 1h; at += 1s)
        run(at, with(std::to_string(at / 1s) + " failed"));
    EXPECT_EQ(writes, 10);
    run(1h, with("1 failed"));
    run(1h + HealthPacer::kSettled, with("1 failed"));
    EXPECT_EQ(stored().health, with("1 failed"));
    run(1h + 65s, with("1 cut"));
    EXPECT_EQ(stored().health, with("1 cut"));
}

TEST_F(ReportedHealth, KeepsTheWorstAlertsInAnyOrder) {
    Health many;
    for (char id = 'a'; id <= 'z'; ++id)
        many.alerts.push_back({{id}, id == 'z', ""});
    run(1s, many);
    std::ranges::reverse(many.alerts);
    run(10s, many);
    EXPECT_EQ(writes, 1);
    EXPECT_EQ(stored().health.alerts.size(), kLinesMax);
    EXPECT_EQ(stored().health.alerts.front().id, "z");
}

}  // namespace
}  // namespace outrider::rollout::fleet_test
