// Tests when a cold standby's program runs, and when its member may lead or release the lease.
#include "control/leadership/exec/cold_standby.h"

#include <vector>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "base/random.h"
#include "control/leadership/member_status.h"

namespace outrider::leadership::cold_standby_test {
namespace {

using namespace std::chrono_literals;
using testing::HasSubstr;
using Action = WrapperOrder::Action;
using Phase = ColdStandby::Phase;

constexpr Duration kLease = 4s;
constexpr Duration kDrift = 200ms;
constexpr std::uint64_t kA = 1, kB = 2;  // wrappers

// A member whose lease is always freshly renewed for as long as it has a token.
struct Member {
    explicit Member(bool checked = true) : cold(kLease, checked) {}

    ColdStandby::OwnTerm own_term() const { return {token, now + kLease, releasing}; }
    WrapperOrder report(const WrapperReport& one) { return cold.on_report(one, own_term(), now); }
    WrapperOrder idle(std::uint64_t wrapper = kA) { return report({.wrapper = wrapper}); }
    WrapperOrder running() { return report({.wrapper = kA, .token = last, .running = true, .ready = ready}); }
    WrapperOrder gone() { return report({.wrapper = kA, .token = last}); }
    void pass(Duration time) {
        now += time;
        cold.advance(own_term(), now);
    }
    bool win_and_probe() {
        token = ++last;
        releasing = false;
        pass(0s);
        return cold.begin_probe();
    }
    void win() {
        if (win_and_probe()) cold.on_probed(false);
    }
    void release() {
        token = 0;
        pass(0s);
    }
    void start() {
        win();
        ASSERT_EQ(idle().action, Action::kRun);
        running();
    }
    void serve() {
        start();
        cold.on_health(true, now);
        ASSERT_TRUE(cold.serves());
    }
    void run_for(Duration time) {
        for (const Instant end = now + time; now < end; running())
            pass(500ms);
    }
    // Returns how long the member backs off while its wrapper is idle.
    Duration time_ineligible() {
        release();
        const Instant began = now;
        for (idle(); !cold.may_lead(); idle())
            pass(500ms);
        return now - began;
    }

    ColdStandby cold;
    Instant now = Instant{} + 1h;
    Token token = 0, last = 100;
    bool releasing = false;
    std::optional<bool> ready;
};

TEST(ColdStandby, MayLeadOnlyWhileAWrapperIsConnected) {
    Member m;
    m.pass(0s);
    EXPECT_FALSE(m.cold.may_lead());
    EXPECT_EQ(m.cold.describe(), "no wrapper is connected");
    EXPECT_EQ(m.idle().token, 0u);
    EXPECT_TRUE(m.cold.may_lead());
    EXPECT_EQ(m.cold.wake_at(), m.now + ColdStandby::kConnectedFor);
    m.pass(ColdStandby::kConnectedFor);
    EXPECT_FALSE(m.cold.may_lead());
    m.idle();
    m.report({.wrapper = kA, .leaving = true});
    EXPECT_FALSE(m.cold.may_lead());
}

TEST(ColdStandby, ServesOnlyAfterACheckThatBeganAfterTheStart) {
    Member m;
    m.win();
    const WrapperOrder order = m.idle();
    EXPECT_EQ(order.action, Action::kRun);
    EXPECT_EQ(order.token, m.token);
    EXPECT_EQ(order.lease_left, kLease);
    EXPECT_FALSE(m.cold.wants_checks());
    m.cold.on_health(true, m.now);
    m.running();
    EXPECT_TRUE(m.cold.wants_checks());
    m.cold.on_health(false, m.now);
    EXPECT_EQ(m.cold.phase(), Phase::kStarting);
    m.cold.on_health(true, m.now);
    EXPECT_TRUE(m.cold.serves());
}

TEST(ColdStandby, AProgramWithoutARouteIsHealthyWhileItRuns) {
    Member m(false);
    m.start();
    m.run_for(2 * kDefaultStartTimeout);
    EXPECT_TRUE(m.cold.serves());
}

TEST(ColdStandby, AHandoverStopsTheProgramAfterTheRequestsAndRenewsItsLease) {
    Member m;
    m.serve();
    EXPECT_EQ(m.report({.wrapper = kA, .token = m.token, .running = true, .leaving = true}).action,
              Action::kRun);
    EXPECT_TRUE(m.cold.leaving());
    EXPECT_TRUE(m.cold.may_lead()) << "or the hand-over would be urgent";
    m.releasing = true;
    m.cold.stop_program();
    EXPECT_FALSE(m.cold.wants_checks());
    m.run_for(2 * kLease);
    const WrapperOrder order = m.running();
    EXPECT_EQ(order.action, Action::kStop);
    EXPECT_EQ(order.token, m.token);
    EXPECT_EQ(order.lease_left, kLease);
    EXPECT_TRUE(m.cold.program_may_run());
    EXPECT_EQ(m.cold.problem(), "");
    m.run_for(kDefaultStopTimeout);
    EXPECT_THAT(m.cold.problem(), HasSubstr("has not exited"));
    m.gone();
    EXPECT_FALSE(m.cold.program_may_run());
    EXPECT_EQ(m.time_ineligible(), 0s);
}

TEST(ColdStandby, BacksOffExponentiallyAfterFailures) {
    Member m;
    for (const Duration expected : {1s, 2s, 4s, 8s, 16s, 30s, 30s}) {
        m.serve();
        m.gone();
        EXPECT_THAT(m.cold.describe(), HasSubstr("it exited"));
        EXPECT_EQ(m.cold.problem().empty(), expected == 1s);
        EXPECT_EQ(m.time_ineligible(), expected);
    }
    m.serve();
    m.run_for(ColdStandby::kProvenAfter);
    EXPECT_EQ(m.cold.problem(), "");
    m.gone();
    EXPECT_EQ(m.time_ineligible(), 1s);
}

TEST(ColdStandby, OldFailuresAreNotReportedForEver) {
    Member m;
    for (int i = 0; i < 2; ++i) {
        m.start();
        m.gone();
        m.time_ineligible();
    }
    EXPECT_THAT(m.cold.problem(), HasSubstr("failed 2 times"));
    m.pass(5min);
    EXPECT_EQ(m.cold.problem(), "");
}

TEST(ColdStandby, AProgramThatIsLateOrBecomesUnhealthyIsStoppedAndFails) {
    for (const bool late : {true, false}) {
        Member m;
        if (late) {
            m.start();
            m.run_for(kDefaultStartTimeout - 500ms);
            EXPECT_TRUE(m.cold.may_lead());
            m.run_for(500ms);
        } else {
            m.serve();
            m.cold.on_health(false, m.now);
        }
        m.cold.on_health(true, m.now);
        EXPECT_FALSE(m.cold.serves());
        EXPECT_FALSE(m.cold.may_lead());
        EXPECT_TRUE(m.cold.program_may_run());
        m.cold.stop_program();
        m.gone();
        EXPECT_THAT(m.cold.describe(), HasSubstr(late ? "not healthy within" : "became unhealthy"));
        EXPECT_EQ(m.time_ineligible(), 1s);
    }
}

TEST(ColdStandby, TheProgramOfASilentWrapperMayRunUntilItsLeaseHasExpired) {
    Member m;
    m.serve();
    m.cold.stop_program();
    m.pass(kLease + kDrift - 1ms);
    EXPECT_EQ(m.idle(kB).token, 0u);
    EXPECT_TRUE(m.cold.program_may_run());
    EXPECT_THAT(m.cold.describe(), HasSubstr("wrapper is not responding"));
    EXPECT_EQ(m.cold.wake_at(), m.now + 1ms);
    m.pass(1ms);
    EXPECT_FALSE(m.cold.program_may_run());
    EXPECT_EQ(m.idle(kB).token, 0u) << "the token belongs to the first wrapper";
    EXPECT_FALSE(m.cold.may_lead());
    m.win();
    EXPECT_EQ(m.idle(kB).action, Action::kRun);
}

TEST(ColdStandby, AReportFromBeforeTheOrderDoesNotProveThatTheProgramIsGone) {
    Member m;
    m.win();
    m.idle();
    EXPECT_EQ(m.idle().action, Action::kRun) << "the order may have been lost";
    m.cold.stop_program();
    m.pass(kLease);
    const WrapperOrder order = m.idle();
    EXPECT_EQ(order.action, Action::kStop);
    EXPECT_EQ(order.lease_left, 0s);
    EXPECT_TRUE(m.cold.program_may_run());
    m.pass(kDrift);
    EXPECT_FALSE(m.cold.program_may_run());
}

TEST(ColdStandby, RestartedSidecarStopsAndAwaitsTheProgramOfAnEarlierTerm) {
    Member m;
    m.idle(kB);
    const WrapperOrder order = m.running();
    EXPECT_EQ(order.action, Action::kStop);
    EXPECT_EQ(order.lease_left, 0s);
    EXPECT_FALSE(m.cold.may_lead());
    m.token = m.last + 1;
    EXPECT_EQ(m.idle(kB).token, 0u);
    m.release();
    m.gone();
    EXPECT_TRUE(m.cold.may_lead());
}

TEST(ColdStandby, ALostLeaseStopsTheProgramAndIsNotItsFailure) {
    Member m;
    m.serve();
    m.release();
    const WrapperOrder order = m.running();
    EXPECT_EQ(order.action, Action::kStop);
    EXPECT_EQ(order.lease_left, 0s);
    EXPECT_FALSE(m.cold.may_lead());
    m.gone();
    EXPECT_EQ(m.time_ineligible(), 0s);

    // The wrapper kills the program shortly before the lease ends.
    m.serve();
    m.pass(kLease * 9 / 10);
    m.gone();
    EXPECT_FALSE(m.cold.may_lead());
    EXPECT_EQ(m.time_ineligible(), 0s);
}

TEST(ColdStandby, TakesTheTimeoutsOfTheProgramsWrapper) {
    Member m;
    m.win();
    m.report({.wrapper = kA, .start_timeout = 3s, .stop_timeout = 2s});
    m.idle(kB);
    EXPECT_EQ(m.cold.start_timeout(), 3s);
    EXPECT_EQ(m.cold.stop_timeout(), 2s);
}

TEST(ColdStandby, StartsNoProgramWhileAnotherProcessPassesItsCheck) {
    Member m;
    m.idle();
    EXPECT_FALSE(m.cold.begin_probe()) << "a follower may share its port with the leader";
    ASSERT_TRUE(m.win_and_probe());
    EXPECT_EQ(m.idle().token, 0u);
    m.cold.on_probed(true);
    EXPECT_EQ(m.idle().token, 0u);
    EXPECT_EQ(m.cold.phase(), Phase::kPortTaken);
    m.release();
    for (const bool passes : {true, false}) {
        EXPECT_FALSE(m.cold.begin_probe());
        m.pass(1s);
        ASSERT_TRUE(m.cold.begin_probe());
        m.cold.on_probed(passes);
        m.idle();
        EXPECT_EQ(m.cold.may_lead(), !passes);
    }
    m.serve();
}

TEST(ColdStandby, ASilentPortDelaysTheStartOnlyBriefly) {
    Member m;
    ASSERT_TRUE(m.win_and_probe());
    m.pass(ColdStandby::kProbeWaitMax);
    EXPECT_EQ(m.idle().action, Action::kRun);
    m.cold.on_probed(true);  // the program itself responded
    m.cold.stop_program();
    m.gone();
    EXPECT_EQ(m.cold.phase(), Phase::kStandingBy);
}

TEST(ColdStandby, ReportsFailingChecksDuringAStartAndTheFirstFailedStart) {
    Member m;
    m.start();
    m.run_for(2 * ColdStandby::kReportAfter);
    m.cold.on_health(false, m.now, "status 404");
    EXPECT_THAT(m.cold.describe(), HasSubstr("status 404"));
    EXPECT_EQ(m.cold.problem(), "");
    m.run_for(ColdStandby::kReportAfter);
    EXPECT_THAT(m.cold.problem(), HasSubstr("failing its health check (status 404)"));
    m.run_for(kDefaultStartTimeout);
    m.cold.stop_program();
    m.gone();
    m.time_ineligible();
    EXPECT_THAT(m.cold.problem(), testing::ContainsRegex("failed to start.*status 404"));
    m.serve();
    EXPECT_EQ(m.cold.problem(), "");
}

TEST(ColdStandby, AFailedStartMakesACandidateUnreadyUntilAStartSucceeds) {
    for (const bool checked : {true, false}) {
        Member m(checked);
        m.start();
        m.run_for(ColdStandby::kStartedAfter - 1s);
        EXPECT_EQ(m.cold.unready_reason(), "");
        m.gone();
        EXPECT_EQ(m.time_ineligible(), 1s);
        m.start();
        EXPECT_EQ(m.cold.unready_reason(), "the program failed to start: it exited");
        m.cold.on_health(true, m.now);
        if (!checked) m.run_for(ColdStandby::kStartedAfter);
        EXPECT_EQ(m.cold.unready_reason(), "");
        m.gone();
        EXPECT_EQ(m.cold.unready_reason(), "") << "a later crash is no failed start";
    }
}

TEST(ColdStandby, AFailedStartCountsUntilAnotherMemberHasLedForFifteenMinutes) {
    Member m;
    m.start();
    m.gone();
    m.release();
    m.pass(1h);
    m.cold.on_other_term(15min - 1s);
    EXPECT_NE(m.cold.unready_reason(), "");
    m.cold.on_other_term(15min);
    EXPECT_EQ(m.cold.unready_reason(), "");
}

TEST(ColdStandby, CleanWrapperStopClearsFailedStartButCrashDoesNot) {
    Member m;
    m.start();
    m.gone();
    m.release();

    // The first wrapper disappears without a final report, and a supervisor starts another one.
    m.pass(1min);
    m.idle(kB);
    EXPECT_NE(m.cold.unready_reason(), "");

    m.report({.wrapper = kB, .leaving = true});
    EXPECT_EQ(m.cold.unready_reason(), "");
}

TEST(ColdStandby, StartTimeoutMessageNamesTheFlag) {
    Member m;
    m.start();
    m.run_for(kDefaultStartTimeout);
    EXPECT_THAT(m.cold.unready_reason(), HasSubstr("raise --start-timeout"));
}

TEST(ColdStandby, AProgramWithProbesServesOnceItIsReadyAndOutlivesFailedChecks) {
    Member m;
    m.ready = false;
    m.start();
    m.cold.on_health(true, m.now);
    EXPECT_EQ(m.cold.phase(), Phase::kStarting);
    m.ready = true;
    m.running();
    for (const bool healthy : {true, false, true}) {
        m.cold.on_health(healthy, m.now);
        m.run_for(2 * kDefaultStartTimeout);
        EXPECT_TRUE(m.cold.may_lead());
        EXPECT_EQ(m.cold.unready_reason().empty(), healthy);
    }
}

TEST(ColdStandby, BlamesAKilledWrapperAndNotItsProgram) {
    Member m;
    m.serve();
    m.cold.on_health(false, m.now);
    m.cold.stop_program();
    m.pass(kLease + kDrift);
    EXPECT_THAT(m.cold.describe(), HasSubstr("its wrapper stopped reporting"));
}

TEST(ColdStandby, NoticesSeveralWrappersButNotAReplacedOne) {
    Member m;
    const auto report_for_long = [&](std::initializer_list<std::uint64_t> wrappers) {
        for (const Instant end = m.now + ColdStandby::kReportAfter; m.now < end; m.pass(500ms)) {
            for (const std::uint64_t wrapper : wrappers)
                m.idle(wrapper);
        }
        return m.cold.several_wrappers();
    };
    EXPECT_FALSE(report_for_long({kA}));
    EXPECT_FALSE(report_for_long({kB}));
    EXPECT_TRUE(report_for_long({kA, kB}));
    EXPECT_FALSE(report_for_long({kA}));
}

TEST(ColdStandby, StatusesNameMembersWithADifferentStandbyMode) {
    const auto sent = [](std::optional<bool> cold) {
        MemberStatus status;
        status.cold = cold;
        return decode_status(encode(status)).value();
    };
    const MemberStatuses others{{"b", sent(true)}, {"c", sent(std::nullopt)}};
    EXPECT_EQ(standby_mismatch("a", true, others), "");
    EXPECT_EQ(standby_mismatch("a", false, others), R"(standby is "hot" at a, but "cold" at b)");
    EXPECT_EQ(standby_mismatch("a", true, {{"b", sent(true)}, {"c", sent(false)}}),
              R"(standby is "hot" at c, but "cold" at a, b)");
}

// Models the worst wrapper that exec_protocol.h allows: its program keeps running until the lease ends.
struct ModelWrapper {
    void obey(const WrapperOrder& order, Instant asked, Instant now) {
        if (order.token == state.token) until = std::max(until, asked + order.lease_left);
        if (order.action != Action::kRun || order.token == state.token || state.running || state.leaving)
            return;
        if (now >= asked + order.lease_left) return;
        state.token = order.token;
        state.running = true;
        until = asked + order.lease_left;
    }
    WrapperReport state;
    Instant until{};
};

TEST(ColdStandby, NoProgramOutlivesItsTermDespiteLostOrLateMessages) {
    int starts = 0;
    for (std::uint64_t seed = 1; seed <= 100; ++seed) {
        Random random(seed);
        const auto chance = [&](std::uint64_t one_in) { return random.next() % one_in == 0; };
        Member m(false);
        std::vector<ModelWrapper> wrappers{{{.wrapper = 1}}, {{.wrapper = 2}}, {{.wrapper = 3}}};
        std::vector<WrapperReport> late;
        for (int step = 0; step < 1000; ++step) {
            m.pass(chance(40) ? 2s : 50ms);
            for (ModelWrapper& one : wrappers)
                one.state.running &= m.now < one.until && !chance(60);
            ModelWrapper& one = wrappers[random.next() % wrappers.size()];
            one.state.leaving |= chance(600);
            if (chance(10)) late.push_back(one.state);
            if (!late.empty() && chance(10)) m.report(late[random.next() % late.size()]);
            const WrapperOrder order = m.report(one.state);
            const bool ran = one.state.running;
            if (!chance(4)) one.obey(order, m.now, m.now);
            starts += !ran && one.state.running ? 1 : 0;

            if (m.token == 0 && m.cold.may_lead()) m.win();
            m.releasing |= !m.cold.may_lead() || m.cold.leaving() || chance(30);
            if (m.releasing) m.cold.stop_program();
            if (m.releasing && !m.cold.program_may_run()) m.release();
            int running = 0;
            for (const ModelWrapper& each : wrappers) {
                running += each.state.running ? 1 : 0;
                ASSERT_TRUE(!each.state.running || each.state.token == m.token) << "seed " << seed;
            }
            ASSERT_LE(running, 1) << "seed " << seed;
        }
    }
    EXPECT_GT(starts, 300);
}

}  // namespace
}  // namespace outrider::leadership::cold_standby_test
