// Simulates gossip (control/swim/swim.h) on virtual time; see runner.h for the arguments. `sim_swim --figures
// 10000` measures a large cluster.
//
// Each seed plays one of five stories, with its own promise:
//   pair    two members cannot reach each other, and no member is declared dead
//   deaf    one member hears nothing and goes on sending, and the others do not take each other for dead
//   pauses  members stand still for up to 2 s, and no member is declared dead
//   split   the network is cut in two and heals, and no member is declared dead on its own side
//   chaos   kills, restarts, long pauses, one-way cuts, loss, doubled and late datagrams, marks
// After each story all running members must agree on the live members, their details, the marks and the
// prober.
#include <cstdio>
#include <cstdlib>
#include <map>
#include <memory>
#include <set>

#include "base/random.h"
#include "control/swim/swim.h"
#include "control/swim/wire.h"
#include "tests/sim/runner.h"

namespace outrider::sim {
namespace {

using namespace std::chrono_literals;
using swim::Swim;

class Members {
  public:
    Members(std::uint64_t seed, bool trace) : random_(seed), trace_(trace) {}

    Summary play(bool calm) {
        machines_.resize(3 + random_.below(10));
        for (std::size_t i = 0; i < machines_.size(); ++i)
            start(i, 0);
        expect_agreement();
        loss_ = calm ? 0 : 0.01;
        const std::uint64_t story = calm ? 5 : random_.below(5);
        if (story == 0) cut_pair();
        if (story == 1) pause_some();
        if (story == 2) split();
        if (story == 3) chaos();
        if (story == 4) deafen_one();
        cuts_.clear();
        loss_ = 0;
        expect_agreement();
        summary_.ended = now_;
        return summary_;
    }

    // Returns whether all knew the news in 3 s.
    bool measure(std::size_t count) {
        machines_.resize(count);
        loss_ = 0.01;
        swim::Ring all;
        for (std::size_t i = 0; i < count; ++i)
            all.put(new_member(i, i + 1));
        all.for_each([&](const swim::Member& member) {
            const std::size_t i = machine_of(member.address);
            machines_[i].process = std::make_unique<Swim>(member, random_.next(), now_, all);
            machines_[i].process->set_seeds({address_of(0)});
            settle(i);
        });
        pass(1s);
        const auto rate = [&](Duration time) {
            bytes_ = 0;
            pass(time);
            return static_cast<double>(bytes_) / static_cast<double>(count) / seconds_of(time);
        };
        const double idle = rate(3s);
        const Instant told = now_;
        machines_[1].process->advertise("10.0.0.1:8080", true);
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
    struct Machine {
        std::unique_ptr<Swim> process;
        bool lost = false;  // it does not even refuse
        bool side = false;
        Instant paused_until{};
        Instant wakes = Instant::max();
    };

    // ---- stories ----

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
        // Without the seed only the dead lead to the other side.
        if (random_.below(2) == 0) machines_[0].process.reset();
        pass(30s);
    }

    void chaos() {
        chaotic_ = true;
        loss_ = random_.unit() * 0.3;
        for (int i = 0; i < 30; ++i) {
            harm(any(), random_.below(10));
            pass(uniform(0s, 2s, random_));
        }
    }

    void harm(std::size_t who, std::uint64_t what) {
        Machine& machine = machines_[who];
        if (!machine.process) return start(who, 1);
        if (now_ < machine.paused_until) return;
        const std::string endpoint = "10.0.0.9:" + std::to_string(random_.below(2));
        // Machine 1 stays, so that each newcomer has a seed.
        if (what <= 3 && who != 1) {
            if (what == 0) machine.process->leave();
            settle(who);
            machine.process.reset();
            machine.lost = what == 1;
            ++summary_.crashes;
            if (what == 2) start(who, 1);
            return;
        }
        if (what == 4) machine.paused_until = now_ + uniform(0s, 12s, random_);
        for (std::size_t i = 0; what == 5 && i < machines_.size(); ++i)
            cuts_.insert({who, any()});
        if (what == 6) cuts_.clear();
        if (what == 7) machine.process->advertise(endpoint, random_.below(2) == 0);
        if (what == 8) machine.process->mark(endpoint, 1h, now_);
        if (what == 9) machine.process->mark(endpoint, std::nullopt, now_);
        settle(who);
    }

    // ---- promises ----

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

    void judge(std::size_t who, const swim::Effects::Note& note) {
        const swim::Member& member = note.member;
        if (trace_)
            std::printf("%9.3f m%zu: note %d of %s, state %d, incarnation %llu\n",
                        seconds_of(now_.time_since_epoch()) - 1, who, static_cast<int>(note.kind),
                        member.name.c_str(), static_cast<int>(member.state),
                        static_cast<unsigned long long>(member.incarnation));
        if (note.kind == swim::Effects::Note::Kind::kDetails) last_note_ = now_;
        const Machine& other = machines_[machine_of(member.address)];
        if (!chaotic_ && member.state != swim::State::kAlive && other.process &&
            other.side == machines_[who].side)
            violate("m" + std::to_string(who) + " takes the living " + member.name + " for dead");
    }

    void violate(const std::string& what) {
        if (!summary_.violation) summary_.violation = what;
    }

    // ---- machines and network ----

    std::size_t any() { return random_.below(machines_.size()); }
    static std::string address_of(std::size_t machine) { return std::to_string(100000 + machine) + ":7946"; }
    static std::size_t machine_of(const std::string& address) { return std::stoul(address) - 100000; }
    swim::Member new_member(std::size_t who, std::uint64_t joined) {
        return {.id = {random_.next(), random_.next()},
                .joined = joined,
                .name = "m" + std::to_string(who),
                .service = "ledger",
                .address = address_of(who)};
    }

    void start(std::size_t who, std::size_t seed) {
        const swim::Member member = new_member(who, 0);
        machines_[who] = {std::make_unique<Swim>(member, random_.next(), now_)};
        machines_[who].process->set_seeds({address_of(seed)});
        settle(who);
    }

    void pass(Duration time) {
        const Instant end = now_ + time;
        while (!summary_.violation && !events_.empty() && events_.begin()->first <= end) {
            const auto event = events_.extract(events_.begin());
            now_ = event.key();
            ++summary_.steps;
            summary_.digest =
                mix64(summary_.digest + static_cast<std::uint64_t>(now_.time_since_epoch().count()));
            event.mapped()();
        }
        if (!summary_.violation) now_ = end;
    }

    // Gives an input to the process `id`, or to any process of the machine. After a pause the waiting inputs
    // come in any order.
    void give(Instant at, std::size_t who, swim::Id id, std::function<void(Swim&)> what) {
        events_.emplace(at, [this, who, id, input = std::move(what)] {
            Machine& machine = machines_[who];
            if (!machine.process || (id != swim::Id{} && id != machine.process->self().id)) return;
            if (now_ < machine.paused_until)
                return give(machine.paused_until + uniform(0ms, 1ms, random_), who, id, input);
            input(*machine.process);
            settle(who);
        });
    }

    Instant arrival() {
        return now_ + uniform(1ms, chaotic_ && random_.unit() < loss_ ? 3000ms : 20ms, random_);
    }
    bool connects(std::size_t a, std::size_t b) const {
        return !cuts_.contains({a, b}) && !cuts_.contains({b, a}) && !machines_[b].lost;
    }

    void settle(std::size_t who) {
        Machine& machine = machines_[who];
        const swim::Id id = machine.process->self().id;
        const swim::Effects effects = machine.process->take_effects();
        for (const auto& note : effects.notes)
            judge(who, note);
        for (const auto& datagram : effects.send)
            send(who, id, datagram);
        for (const auto& one : effects.probe)
            probe(who, id, one);
        for (const std::string& address : effects.exchange)
            exchange(who, id, machine_of(address));
        const Instant wake = std::max(now_, machine.process->wake_at());
        if (wake >= machine.wakes) return;
        machine.wakes = wake;
        give(wake, who, id, [this, &machine, wake](Swim& process) {
            if (machine.wakes != wake) return;
            machine.wakes = Instant::max();
            process.on_time(now_);
        });
    }

    void send(std::size_t who, swim::Id id, const swim::Effects::Datagram& datagram) {
        const std::string bytes = swim::encode(datagram.message, now_);
        if (bytes.size() > swim::kDatagramBytesMax) violate("a message does not fit a datagram");
        ++summary_.messages;
        bytes_ += kSealBytes + bytes.size();
        const std::size_t to = machine_of(datagram.to.address);
        if (cuts_.contains({who, to}) || random_.unit() < loss_) return;
        for (int copies = chaotic_ && random_.below(20) == 0 ? 2 : 1; copies > 0; --copies) {
            give(arrival(), to, datagram.to.id, [=, this](Swim& process) {
                process.on_message({id, address_of(who)}, swim::decode(bytes, now_).value(), now_);
            });
        }
    }

    void probe(std::size_t who, swim::Id id, const swim::Effects::Probe& asked) {
        const std::size_t to = machine_of(asked.to.address);
        if (!connects(who, to)) return;
        bytes_ += 2 * (kSealBytes + sizeof id);
        const auto tell = [=, this](swim::ProbeResult finding) {
            give(arrival(), who, id,
                 [=, this](Swim& asker) { asker.on_probe(asked.to.id, asked.number, finding, now_); });
        };
        if (!machines_[to].process) return tell(swim::ProbeResult::kRefused);
        give(arrival(), to, {}, [=](Swim& process) {
            tell(process.self().id == asked.to.id ? swim::ProbeResult::kAcked : swim::ProbeResult::kRefused);
        });
    }

    void exchange(std::size_t who, swim::Id id, std::size_t to) {
        if (!connects(who, to)) return;
        ++summary_.operations;
        give(arrival(), to, {}, [=, this, question = machines_[who].process->state()](Swim& callee) {
            bytes_ += 2 * swim::encode(question, now_).size();
            callee.on_state(question, now_);
            give(arrival(), who, id,
                 [this, response = callee.state()](Swim& caller) { caller.on_state(response, now_); });
        });
    }

    static constexpr std::size_t kSealBytes = 58;  // control/mesh adds them

    Random random_;
    const bool trace_;
    Instant now_{1s};
    Instant last_note_{};
    std::multimap<Instant, std::function<void()>> events_;
    std::vector<Machine> machines_;
    std::set<std::pair<std::size_t, std::size_t>> cuts_;  // from, to
    double loss_ = 0;
    bool chaotic_ = false;
    std::uint64_t bytes_ = 0;
    Summary summary_;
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
        return Members(1, false).measure(100) && Members(1, false).measure(count) ? 0 : 1;
    }
    return outrider::sim::run(argc, argv, {"sim_swim", outrider::sim::simulate_members});
}
