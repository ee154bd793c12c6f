// Runs members of control/swim on virtual time, over a network with packet loss, partitions and pauses.
#pragma once

#include <cstdio>
#include <functional>
#include <map>
#include <memory>
#include <set>

#include "base/random.h"
#include "control/swim/swim.h"
#include "control/swim/wire.h"
#include "tests/sim/summary.h"

namespace outrider::sim {

using namespace std::chrono_literals;  // NOLINT: literals only
using swim::Swim;

class GossipNetwork {
  public:
    GossipNetwork(std::uint64_t seed, bool trace) : random_(seed), trace_(trace) {}
    virtual ~GossipNetwork() = default;

  protected:
    struct Machine {
        std::unique_ptr<Swim> process;

        // True if the whole machine is gone, so that it does not even refuse connections.
        bool lost = false;

        // The side of the partition that the machine is on.
        bool side = false;

        Instant paused_until{};
        Instant wakes = Instant::max();
    };

    // Lets a subclass see the effects of each input to a machine's process.
    virtual void on_effects(std::size_t, const swim::Effects&) {}

    // Checks that a running member is never declared dead by a member on its own side of a partition.
    void check_note(std::size_t who, const swim::Effects::Note& note) {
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

    // Starts a new process, which joins through the machine `seed`.
    void start(std::size_t who, std::size_t seed) {
        const swim::Member member = new_member(who, 0);
        machines_[who] = {std::make_unique<Swim>(member, random_.next(), now_)};
        machines_[who].process->set_seeds({address_of(seed)});
        settle(who);
    }

    // Starts `count` members that already know each other.
    void start_acquainted(std::size_t count) {
        machines_.resize(count);
        swim::Ring all;
        for (std::size_t i = 0; i < count; ++i)
            all.put(new_member(i, i + 1));
        all.for_each([&](const swim::Member& member) {
            const std::size_t i = machine_of(member.address);
            machines_[i].process = std::make_unique<Swim>(member, random_.next(), now_, all);
            machines_[i].process->set_seeds({address_of(0)});
            settle(i);
        });
    }

    // Advances virtual time, or stops at the first violation.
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

    // Schedules an input for the process `id`. With an empty id, any process of the machine gets the input.
    // After a pause, the queued inputs arrive in random order.
    void give_input(Instant at, std::size_t who, swim::Id id, std::function<void(Swim&)> what) {
        events_.emplace(at, [this, who, id, input = std::move(what)] {
            Machine& machine = machines_[who];
            if (!machine.process || (id != swim::Id{} && id != machine.process->self().id)) return;
            if (now_ < machine.paused_until) {
                give_input(machine.paused_until + uniform(0ms, 1ms, random_), who, id, input);
                return;
            }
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

    // Call this after each input. It carries out the process's effects, and schedules its next wakeup.
    void settle(std::size_t who) {
        Machine& machine = machines_[who];
        const swim::Id id = machine.process->self().id;
        const swim::Effects effects = machine.process->take_effects();
        for (const auto& note : effects.notes)
            check_note(who, note);
        for (const auto& datagram : effects.send)
            send(who, id, datagram);
        for (const auto& one : effects.probe)
            probe(who, id, one);
        for (const std::string& address : effects.exchange)
            exchange(who, id, machine_of(address));
        on_effects(who, effects);
        const Instant wake = std::max(now_, machine.process->wake_at());
        if (wake >= machine.wakes) return;
        machine.wakes = wake;
        give_input(wake, who, id, [this, &machine, wake](Swim& process) {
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
            give_input(arrival(), to, datagram.to.id, [=, this](Swim& process) {
                process.on_message({id, address_of(who)}, swim::decode(bytes, now_).value(), now_);
            });
        }
    }

    void probe(std::size_t who, swim::Id id, const swim::Effects::Probe& asked) {
        const std::size_t to = machine_of(asked.to.address);
        if (!connects(who, to)) return;
        bytes_ += 2 * (kSealBytes + sizeof id);
        const auto tell = [=, this](swim::ProbeResult finding) {
            give_input(arrival(), who, id,
                       [=, this](Swim& asker) { asker.on_probe(asked.to.id, asked.number, finding, now_); });
        };
        if (!machines_[to].process) {
            tell(swim::ProbeResult::kRefused);
            return;
        }
        give_input(arrival(), to, {}, [=](Swim& process) {
            tell(process.self().id == asked.to.id ? swim::ProbeResult::kAcked : swim::ProbeResult::kRefused);
        });
    }

    void exchange(std::size_t who, swim::Id id, std::size_t to) {
        if (!connects(who, to)) return;
        ++summary_.operations;
        give_input(arrival(), to, {}, [=, this, question = machines_[who].process->state()](Swim& callee) {
            bytes_ += 2 * swim::encode(question, now_).size();
            callee.on_state(question, now_);
            give_input(arrival(), who, id,
                       [this, response = callee.state()](Swim& caller) { caller.on_state(response, now_); });
        });
    }

    // control/mesh adds this many bytes to each message.
    static constexpr std::size_t kSealBytes = 58;

    Random random_;
    const bool trace_;
    Instant now_{1s};

    // The time at which a member last learned new details of another one.
    Instant last_note_{};

    std::multimap<Instant, std::function<void()>> events_;
    std::vector<Machine> machines_;
    std::set<std::pair<std::size_t, std::size_t>> cuts_;  // from, to
    double loss_ = 0;

    // If true, datagrams may be late or duplicated, and wrongly declaring a member dead is not a violation.
    bool chaotic_ = false;

    std::uint64_t bytes_ = 0;
    Summary summary_;
};

}  // namespace outrider::sim
