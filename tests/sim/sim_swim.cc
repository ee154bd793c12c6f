// Simulates gossip (control/swim/swim.h) on virtual time. See runner.h for the arguments.
// `sim_swim --figures 10000` measures a large cluster.
//
// Each seed runs one of five scenarios, each with its own guarantee:
//   pair    two members cannot reach each other; nobody may be declared dead
//   deaf    one member receives nothing but keeps sending; the others must not declare each other dead
//   pauses  members pause for up to 2 s; nobody may be declared dead
//   split   the network splits in two and heals; nobody may be declared dead by its own side
//   chaos   kills, restarts, long pauses, one-way cuts, loss, duplicated and late datagrams, marks
// After each scenario, all running members must agree on the live members, their details, the marks and the
// prober.
#include <cstdio>
#include <cstdlib>

#include "tests/base/draw.h"
#include "tests/sim/gossip_network.h"
#include "tests/sim/runner.h"

namespace outrider::sim {
namespace {

class Members : public GossipNetwork {
  public:
    using GossipNetwork::GossipNetwork;

    Summary play(bool calm) {
        machines_.resize(3 + random_.below(10));
        for (std::size_t i = 0; i < machines_.size(); ++i)
            start(i, 0);
        expect_agreement();
        loss_ = calm ? 0 : 0.01;
        enum Story { kPair, kPauses, kSplit, kChaos, kDeaf, kCalm };
        const Story story =
            calm ? kCalm : draw_case<Story>(random_, {{kPair}, {kPauses}, {kSplit}, {kChaos}, {kDeaf}});
        if (story == kPair) cut_pair();
        if (story == kPauses) pause_some();
        if (story == kSplit) split();
        if (story == kChaos) chaos();
        if (story == kDeaf) deafen_one();
        cuts_.clear();
        loss_ = 0;
        expect_agreement();
        summary_.ended = now_;
        return summary_;
    }

    // Prints the measurements, and returns whether one member's change reached all others within 3 s.
    bool measure(std::size_t count) {
        loss_ = 0.01;
        start_acquainted(count);
        pass(1s);
        const auto rate = [&](Duration time) {
            bytes_ = 0;
            pass(time);
            return static_cast<double>(bytes_) / static_cast<double>(count) / seconds_of(time);
        };
        const double idle = rate(3s);
        const Instant told = now_;
        machines_[1].process->advertise("10.0.0.1:8080", /*ready=*/true);
        settle(1);
        const double busy = rate(1s);
        pass(4s);
        const bool agreed = disagreement().empty();
        std::printf(
            "%zu members, 1%% loss: %s news after %.2f s; each sends %.0f bytes a second when idle, %.0f "
            "with news\n",
            count, agreed ? "all know" : "NOT all know", seconds_of(last_note_ - told), idle, busy);
        return agreed && !summary_.violation && last_note_ - told <= 3s;
    }

  private:
    enum Fault : std::uint8_t {
        kLeave,
        kLoseMachine,
        kRestart,
        kKill,
        kPause,
        kCutLinks,
        kHealLinks,
        kAdvertise,
        kMark,
        kUnmark
    };

    // ---- scenarios ----

    void cut_pair() {
        cuts_ = {{0, 1}, {1, 0}};
        pass(20s);
    }

    void deafen_one() {
        machines_[2].side = true;
        for (std::size_t i = 0; i < machines_.size(); ++i)
            cuts_.insert({i, 2});
        pass(uniform(1s, 20s, random_));
    }

    void pause_some() {
        for (int i = 0; i < 6; ++i) {
            machines_[any()].paused_until = now_ + uniform(1s, 2s, random_);
            pass(3s);
        }
    }

    void split() {
        for (std::size_t i = 0; i < machines_.size(); ++i) {
            machines_[i].side = random_.below(2) == 0;
            for (std::size_t k = 0; k < i; ++k) {
                if (machines_[i].side != machines_[k].side) cuts_.insert({{i, k}, {k, i}});
            }
        }
        // Without the seed node, a member can find the other side only by contacting members that it
        // considers dead.
        if (random_.below(2) == 0) machines_[0].process.reset();
        pass(30s);
    }

    void chaos() {
        chaotic_ = true;
        loss_ = random_.unit() * 0.3;
        for (int i = 0; i < 30; ++i) {
            inject_fault(any(), draw_fault());
            pass(uniform(0s, 2s, random_));
        }
    }

    Fault draw_fault() {
        return draw_case<Fault>(random_, {{kLeave},
                                          {kLoseMachine},
                                          {kRestart},
                                          {kKill},
                                          {kPause},
                                          {kCutLinks},
                                          {kHealLinks},
                                          {kAdvertise},
                                          {kMark},
                                          {kUnmark}});
    }

    void inject_fault(std::size_t who, Fault fault) {
        Machine& machine = machines_[who];
        if (!machine.process) {
            start(who, 1);
            return;
        }
        if (now_ < machine.paused_until) return;
        const std::string endpoint = "10.0.0.9:" + std::to_string(random_.below(2));
        const bool ends_process =
            fault == kLeave || fault == kLoseMachine || fault == kRestart || fault == kKill;
        // Machine 1 keeps running, so that each new member has a seed node to join through.
        if (ends_process && who != 1) {
            if (fault == kLeave) machine.process->leave();
            settle(who);
            machine.process.reset();
            machine.lost = fault == kLoseMachine;
            ++summary_.crashes;
            if (fault == kRestart) start(who, 1);
            return;
        }
        if (fault == kPause) machine.paused_until = now_ + uniform(0s, 12s, random_);
        for (std::size_t i = 0; fault == kCutLinks && i < machines_.size(); ++i)
            cuts_.insert({who, any()});
        if (fault == kHealLinks) cuts_.clear();
        if (fault == kAdvertise) machine.process->advertise(endpoint, random_.below(2) == 0);
        if (fault == kMark) machine.process->mark(endpoint, 1h, now_);
        if (fault == kUnmark) machine.process->mark(endpoint, std::nullopt, now_);
        settle(who);
    }

    // ---- guarantees ----

    void expect_agreement() {
        int agreed = 0;
        for (int second = 0; second < 120 && agreed < 3; ++second) {
            pass(1s);
            agreed = disagreement().empty() ? agreed + 1 : 0;
        }
        if (agreed < 3) violate("two calm minutes later, " + disagreement());
    }

    std::string disagreement() const {
        swim::Ring running;
        for (const Machine& machine : machines_) {
            if (machine.process) running.put(machine.process->self());
        }
        const Swim& first = *machines_[1].process;
        for (const Machine& machine : machines_) {
            const Swim* const one = machine.process.get();
            if (one == nullptr) continue;
            if (one->living().digest() != running.digest())
                return one->self().name + " is wrong about who lives";
            if (one->marks().digest() != first.marks().digest()) return one->self().name + " has other marks";
            if (machines_.size() <= 100 && one->prober() != first.prober())
                return one->self().name + " has another prober";
        }
        return {};
    }
};

Summary simulate_members(std::uint64_t seed, bool calm, bool trace) {
    return Members(seed, trace).play(calm);
}

}  // namespace
}  // namespace outrider::sim

int main(int argc, char** argv) {
    using outrider::sim::Members;
    if (argc == 3 && std::string_view(argv[1]) == "--figures") {
        const std::size_t count =
            std::clamp(std::strtoul(argv[2], nullptr, 10), 3ul, outrider::swim::kLivingMax);
        return Members(1, /*trace=*/false).measure(100) && Members(1, /*trace=*/false).measure(count) ? 0 : 1;
    }
    return outrider::sim::run(argc, argv, {"sim_swim", outrider::sim::simulate_members});
}
