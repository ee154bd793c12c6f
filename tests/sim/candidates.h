// A group of candidates on virtual time, every choice drawn from one seed. How the processes talk is up to
// the two programs that stand on this class: sim_paxos and sim_leader_keys.
//
// Processes restart, stand still, drain, transfer, and have applications that are not well. Clocks differ by
// 5 % in speed and 30 s in time.
//
// In every seed: no two gates are open at one time, and each leader's token is higher than all before. When
// the harm is over there is a leader within `lease` + 1 s, and it stays.
#pragma once

#include <algorithm>
#include <cstdarg>
#include <cstdio>
#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/random.h"
#include "control/leadership/candidacy.h"
#include "tests/sim/runner.h"

namespace outrider::sim {

using namespace std::chrono_literals;
using leadership::Token;

template <typename Process>  // a leadership::Candidacy
class Candidates {
  public:
    virtual ~Candidates() = default;

    Summary run() {
        for (std::size_t i = 0; i < members_.size(); ++i)
            start(i);
        if (!calm_) {
            push({now_ + 1s, kNoMember, [this] { harm(); }});
            run_until(now_ + between(10s, 60s));
        }
        heal();
        run_until(now_ + lease_ + 1s);
        const Token token = leading();
        if (token == 0) fail("a calm group has no leader after its lease + 1 s");
        run_until(now_ + lease_);
        if (leading() != token) fail("a calm group changed its leader");
        summary_.ended = now_;
        return summary_;
    }

  protected:
    static constexpr double kSlowest = 0.976, kFastest = 1.0248;
    static constexpr std::size_t kNoMember = SIZE_MAX;

    struct Event {
        Instant at;
        std::size_t who = kNoMember;  // waits while this process stands still, and is lost while it is down
        std::function<void()> happens;
        bool message = false;    // heal() loses it
        std::uint64_t life = 0;  // of the process for which it is; 0: it finds the next one, too
        std::uint64_t order = 0;
        bool operator<(const Event& other) const {  // the first is on top of the heap
            return at != other.at ? at > other.at : order > other.order;
        }
    };
    struct Member {
        std::unique_ptr<Process> process;  // none: it is down
        std::uint64_t life = 0;
        double speed = 1;
        Duration clock{}, wall{};  // by how much they are ahead
        Instant stopped_until{};
        Instant wakes{};
        Instant open_until{};  // its gate
        Token token = 0;       // of its latest lead
        bool quiet_comes = false;
    };

    Candidates(std::uint64_t seed, bool calm, bool trace) : random_(seed), calm_(calm), trace_(trace) {
        lease_ = between(2s, 5s);
        members_.resize(one_in(4) ? 5 : 3);
        delay_ = between(1ms, one_in(4) ? 40ms : 5ms);
        lost_ = random_.below(3) * 8;
        forgetful_ = one_in(2) ? random_.below(members_.size()) : members_.size();
        for (Member& member : members_) {
            member.speed = some_speed();
            member.clock = between(0s, 1h);
            if (forgetful_ == members_.size()) member.wall = between(0s, 30s);
        }
    }

    // ---- how the processes talk ----

    virtual std::unique_ptr<Process> make(std::size_t who) = 0;
    // Sends what the process has to say, `late`.
    virtual void carry(std::size_t who, Duration late) = 0;
    virtual void harm_network(std::size_t who, std::size_t other, std::uint64_t what) = 0;  // what: 1 to 9
    virtual void heal_network() = 0;

    // ---- for both ----

    bool one_in(std::uint64_t n) { return random_.below(n) == 0; }
    Duration between(Duration low, Duration high) { return uniform(low, high, random_); }
    double some_speed() {
        return one_in(2) ? (one_in(2) ? kSlowest : kFastest)
                         : kSlowest + random_.unit() * (kFastest - kSlowest);
    }
    Instant local(const Member& member) const {
        return Instant(member.clock + duration_of_nanos(nanos_of(now_.time_since_epoch()) * member.speed));
    }
    Instant global(const Member& member, Instant at) const {
        return Instant(duration_of_nanos(nanos_of(at.time_since_epoch() - member.clock) / member.speed));
    }
    WallTime wall(const Member& member) const {
        return {(now_.time_since_epoch() + member.wall).count() / 1000};
    }

    static std::string name(std::size_t who) {
        return who == kNoMember ? "-" : std::string(1, static_cast<char>('a' + who));
    }
    static unsigned long long number(std::uint64_t value) { return value; }
    __attribute__((format(printf, 3, 4))) void note(std::size_t who, const char* format, ...) {
        if (!trace_) return;
        std::printf("%10.6f %s ", seconds_of(now_.time_since_epoch()) - 1, name(who).c_str());
        va_list parts;
        va_start(parts, format);
        std::vprintf(format, parts);
        va_end(parts);
        std::printf("\n");
    }

    void push(Event event) {
        event.order = ++summary_.events;
        events_.push_back(std::move(event));
        std::push_heap(events_.begin(), events_.end());
    }

    // After each input: what the process says, when it wakes, and its gate.
    void settle(std::size_t who) {
        Member& member = members_[who];
        ++summary_.steps;
        const bool late = harming_ && one_in(30);  // its socket stands still
        carry(who, late ? between(0s, lease_ * 3) : 0s);
        check_gate(who);
        // A nanosecond later, for what is rounded.
        const Instant wakes = std::max(now_, global(member, member.process->wake_at())) + 1ns;
        if (wakes != member.wakes) push({wakes, who, [this, who] { wake(who); }, false, member.life});
        member.wakes = wakes;
        if (member.process->state() == leadership::State::kReleasing && !member.quiet_comes) {
            member.quiet_comes = true;
            push({now_ + between(0s, 1s), who, [this, who] { quiet(who); }, false, member.life});
        }
    }

    Random random_;
    Duration lease_{};
    std::vector<Member> members_;
    Duration delay_{};
    std::uint64_t lost_ = 0;  // of a hundred messages
    // sim_paxos: this member loses its state at each restart. The number of members: no token is ever
    // forgotten, and only then are clocks wrong, since both together let tokens fall.
    std::size_t forgetful_ = 0;
    // Leads up to this one are not checked before that time: an operator took their key away.
    Token excused_ = 0;
    Instant excused_until_{};
    bool harming_ = true;
    Instant now_{1s};
    Summary summary_;

  private:
    void fail(const std::string& what) {
        if (!summary_.violation) summary_.violation = what;
    }

    void run_until(Instant end) {
        while (!summary_.violation && !events_.empty() && events_.front().at <= end) {
            std::pop_heap(events_.begin(), events_.end());
            Event event = std::move(events_.back());
            events_.pop_back();
            now_ = std::max(now_, event.at);
            summary_.digest = mix64(summary_.digest + event.order) ^
                              static_cast<std::uint64_t>(now_.time_since_epoch().count());
            handle(std::move(event));
        }
        if (!summary_.violation) now_ = end;
    }

    void handle(Event event) {
        if (event.who != kNoMember) {
            const Member& member = members_[event.who];
            if (member.process && now_ < member.stopped_until) {
                event.at = member.stopped_until;
                return push(std::move(event));
            }
            if (!member.process || (event.life != 0 && event.life != member.life)) return;
        }
        event.happens();
    }

    void wake(std::size_t who) {
        Member& member = members_[who];
        if (now_ < member.wakes) return;  // it was to wake later by now
        member.process->on_time(local(member), wall(member));
        settle(who);
    }

    void quiet(std::size_t who) {
        Member& member = members_[who];
        member.quiet_comes = false;
        const bool stuck = one_in(8);
        note(who, stuck ? "is stuck" : "is quiet");
        stuck ? member.process->on_stuck(local(member)) : member.process->on_quiesced(local(member));
        settle(who);
    }

    bool excused(Token token) const { return token <= excused_ && now_ < excused_until_; }
    void check_gate(std::size_t who) {
        Member& member = members_[who];
        const auto lead = member.process->lead(local(member));
        if (!lead || excused(lead->token)) {
            if (member.open_until > now_) note(who, "closes its gate");
            member.open_until = std::min(member.open_until, now_);
            return;
        }
        if (member.open_until <= now_ || lead->token != member.token) {
            note(who, "leads with token %llu", number(lead->token));
            ++summary_.leaders;
            if (lead->token <= highest_)
                fail("token " + std::to_string(lead->token) + " came after " + std::to_string(highest_));
            highest_ = member.token = lead->token;
        }
        member.open_until = global(member, lead->until);
        for (std::size_t other = 0; other < members_.size(); ++other) {
            const Member& second = members_[other];
            if (other != who && second.open_until > now_ && !excused(second.token))
                fail("the gates of " + name(who) + " and " + name(other) + " are open");
        }
    }

    void start(std::size_t who) {
        Member& member = members_[who];
        note(who, "starts");
        ++member.life;
        member.stopped_until = member.wakes = {};
        member.quiet_comes = false;
        member.process = make(who);
        member.process->set_healthy(true, local(member));
        settle(who);
    }

    void stop(std::size_t who, Duration down) {
        note(who, "ends");
        members_[who].process.reset();
        members_[who].open_until = {};
        ++summary_.crashes;
        push({now_ + down, kNoMember, [this, who] {
                  if (!members_[who].process) start(who);
              }});
    }

    void harm() {
        if (!harming_) return;
        push({now_ + between(10ms, one_in(3) ? lease_ : 1s), kNoMember, [this] { harm(); }});
        const std::size_t who = one_in(2) ? random_.below(members_.size()) : leader_or_any();
        const std::size_t other = random_.below(members_.size());
        Member& member = members_[who];
        const Duration some_time = between(0s, one_in(2) ? lease_ * 2 : 500ms);
        const std::uint64_t what = random_.below(20);
        if (what == 0) {
            for (std::size_t i = 0; i < members_.size(); ++i)
                stop(i, some_time);
        } else if (what <= 9) {
            harm_network(who, other, what);
        } else if (!member.process || now_ < member.stopped_until) {
            return;
        } else if (what <= 12) {
            stop(who, some_time);
        } else if (what == 13) {
            note(who, "stands still");
            member.stopped_until = now_ + some_time;
        } else {
            operate(who, what);
        }
    }

    void operate(std::size_t who, std::uint64_t what) {
        Member& member = members_[who];
        const Instant now = local(member);
        if (what <= 15) {
            note(who, "transfers");
            member.process->transfer(now);
        } else if (what == 16) {
            note(who, "drains");
            member.process->drain(now);
        } else if (what == 17 && forgetful_ == members_.size()) {
            note(who, "is outdated");
            member.process->outdated(highest_ + random_.below(10), now);
        } else {
            const bool well = one_in(2);
            note(who, well ? "is well" : "is not well");
            member.process->set_healthy(well, now);
        }
        settle(who);
    }

    std::size_t leader_or_any() {
        for (std::size_t i = 0; i < members_.size(); ++i)
            if (members_[i].open_until > now_) return i;
        return random_.below(members_.size());
    }

    // Nothing goes wrong from now on, and no old message is in flight.
    void heal() {
        harming_ = false;
        std::erase_if(events_, [](const Event& event) { return event.message; });
        std::make_heap(events_.begin(), events_.end());
        heal_network();
        for (std::size_t i = 0; i < members_.size(); ++i) {
            Member& member = members_[i];
            const bool runs = member.process && member.stopped_until <= now_;
            const auto state = runs ? member.process->state() : leadership::State::kAside;
            note(i, "is calm");
            if (state == leadership::State::kAside || state == leadership::State::kReleasing) start(i);
            member.process->set_healthy(true, local(member));
            settle(i);
        }
    }

    // Returns the leader's token, or 0 if there is no leader.
    Token leading() const {
        for (const Member& member : members_)
            if (member.open_until > now_) return member.token;
        return 0;
    }

    const bool calm_, trace_;
    std::vector<Event> events_;  // a heap
    Token highest_ = 0;
};

}  // namespace outrider::sim
