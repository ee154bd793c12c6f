// A group of candidates on virtual time, every choice drawn from one seed. How the processes talk is up to
// the programs that stand on this class: sim_paxos, sim_leader_keys and sim_leader_lease.
//
// Processes restart, stand still, drain, transfer, and have applications that are not well. Clocks differ by
// 5 % in speed and 30 s in time. Leases start at 1 s. A disk write and three round trips take up to 60 % of
// the lease.
//
// Safety, in every seed: no two gates are open at one time, and each leader's token is higher than all
// before.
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
#include "tests/sim/hand_over_rules.h"
#include "tests/sim/runner.h"

namespace outrider::sim {

using namespace std::chrono_literals;
using leadership::Token;

template <typename Process>  // a leadership::Candidacy
class Candidates {
  public:
    virtual ~Candidates() = default;

  protected:
    static constexpr double kSlowest = 0.976, kFastest = 1.0248;
    static constexpr std::size_t kNoMember = SIZE_MAX;
    static constexpr Duration kWriteEvery = 250ms;

    // Says how a member is connected once the harm is over.
    enum class Link : std::uint8_t { kSound, kDown, kOnlySends, kOnlyReceives, kPartial };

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
        std::unique_ptr<Process> process;    // none: it is down
        std::optional<HandOverRules> rules;  // only with has_statuses_
        std::uint64_t life = 0;
        double speed = 1;
        Duration clock{}, wall{};  // by how much they are ahead
        Instant stopped_until{};
        Instant wakes{};
        Instant open_until{};  // its gate
        Token token = 0;       // of its latest lead
        bool quiet_comes = false;
        leadership::Position applied;  // by its application
        bool lags = false;             // its replication stands still
        Link link = Link::kSound;
        std::size_t cut_from = 0;  // with kPartial
        Duration delay{};          // one way, at most
        Duration disk{};           // one write, at most
    };

    Candidates(std::uint64_t seed, bool calm, bool trace) : random_(seed), calm_(calm), trace_(trace) {
        lease_ = one_in(2) ? 1s * static_cast<int>(1 + random_.below(5)) : between(1s, 5s);
        members_.resize(one_in(4) ? 5 : 3);
        delay_ = between(1ms, one_in(4) ? lease_ / 10 : one_in(4) ? 40ms : 5ms);
        disk_ = between(0s, one_in(3) ? lease_ * 6 / 10 - delay_ * 6 : 2ms);
        lost_ = random_.below(3) * 8;
        has_statuses_ = one_in(4);
        has_positions_ = has_statuses_ && seed % 2 == 0;
        forgets_ = one_in(2);
        for (Member& member : members_) {
            member.speed = some_speed();
            member.clock = between(0s, 1h);
            member.delay = one_in(3) ? 1ms : delay_;
            member.disk = one_in(4) ? 0s : disk_;
            if (!forgets_) member.wall = between(0s, 30s);
        }
    }

    // ---- how the processes talk ----

    virtual std::unique_ptr<Process> make(std::size_t who) = 0;
    // Sends what the process has to say, `late`.
    virtual void carry(std::size_t who, Duration late) = 0;
    virtual void harm_network(std::size_t who, std::size_t other, std::uint64_t what) = 0;  // what: 1 to 9
    virtual void heal_network() = 0;
    // Returns how long a status takes to the other member, or nothing if it is lost.
    virtual std::optional<Duration> status_delay(std::size_t from, std::size_t to) = 0;
    // Bounds the time from a vacancy until all members know the next leader, if no message is lost.
    virtual Duration election_max() const = 0;
    // False while the process may not campaign after its start.
    virtual bool joined(const Member& member) const = 0;
    // True if the member leads with a token that may be too low.
    virtual bool doubts_token(std::size_t) const { return false; }

    // ---- for both ----

    void fail(const std::string& what) {
        if (!summary_.violation) summary_.violation = what;
    }
    bool one_in(std::uint64_t n) { return random_.below(n) == 0; }
    Duration between(Duration low, Duration high) { return uniform(low, high, random_); }
    bool sends(std::size_t who) const { return members_[who].link != Link::kOnlyReceives; }
    bool receives(std::size_t who) const { return members_[who].link != Link::kOnlySends; }
    bool cut(std::size_t who, std::size_t other) const {
        const auto one_way = [this](std::size_t a, std::size_t b) {
            return a != b && members_[a].link == Link::kPartial && members_[a].cut_from == b;
        };
        return one_way(who, other) || one_way(other, who);
    }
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
        if (member.rules) apply_rules(who);
        const bool late = harming_ && one_in(30);  // its socket stands still
        carry(who, late ? between(0s, lease_ * 3) : 0s);
        check_gate(who);
        // A nanosecond later, for what is rounded.
        const Instant due =
            std::min(member.process->wake_at(), member.rules ? member.rules->wake_at() : Instant::max());
        const Instant wakes = std::max(now_, global(member, due)) + 1ns;
        if (wakes != member.wakes) push({wakes, who, [this, who] { wake(who); }, false, member.life});
        member.wakes = wakes;
        if (member.process->state() == leadership::State::kReleasing && !member.quiet_comes) {
            member.quiet_comes = true;
            if (!harming_ && doubts_token(who)) corrected_by_ = now_ + 1s + election_max();
            push({now_ + between(0s, 1s), who, [this, who] { quiet(who); }, false, member.life});
        }
    }

    Random random_;
    Duration lease_{};
    std::vector<Member> members_;
    Duration delay_{}, disk_{};   // the highest of all members
    bool has_statuses_ = false;   // and so the rules of hand-overs
    bool has_positions_ = false;  // applications report them
    std::size_t voters_ = 0;      // 0: a quorum decides
    bool lose_next_ = false;      // sim_paxos loses one message
    std::uint64_t lost_ = 0;      // of a hundred messages
    // If true, the members or the quorum lose tokens, and most clocks are right. Otherwise all clocks are
    // wrong, and applications invent tokens.
    bool forgets_ = false;
    // Leads up to this one are not checked before that time: an operator took their key away.
    Token excused_ = 0;
    Instant excused_until_{};
    bool harming_ = true;
    Instant now_{1s};
    Summary summary_;

    // Starts all processes, and harms them for a while.
    void run_harm() {
        for (std::size_t i = 0; i < members_.size(); ++i)
            start(i);
        if (has_positions_) replicate();
        if (!calm_) {
            push({now_ + 1s, kNoMember, [this] { harm(); }});
            run_until(now_ + between(10s, 60s));
        }
        harming_ = false;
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

    void apply_rules(std::size_t who) {
        Member& member = members_[who];
        for (auto& out : member.rules->step(*member.process, joined(member), member.applied, local(member))) {
            const auto to = static_cast<std::size_t>(out.to[0] - 'a');
            const std::optional<Duration> delay = status_delay(who, to);
            if (!delay) continue;
            const auto arrives = [this, who, to, life = member.life, message = std::move(out.message)] {
                if (members_[who].life != life) return;  // as the mesh does
                members_[to].rules->exchange.on_message(name(who), message, local(members_[to]));
                settle(to);
            };
            push({now_ + *delay, to, arrives, true});
        }
    }

    // The leader takes a write, and the others poll its position. A replica copies the newest write of all.
    void replicate() {
        push({now_ + kWriteEvery, kNoMember, [this] { replicate(); }});
        const auto runs = [this](const Member& member) {
            return member.process && now_ >= member.stopped_until;
        };
        const std::size_t leader = leader_or_any();
        const bool leads = runs(members_[leader]) && members_[leader].open_until > now_;
        for (std::size_t i = 0; i < members_.size(); ++i) {
            Member& member = members_[i];
            if (harming_ && one_in(20)) member.lags = one_in(2);
            if (!member.lags) member.applied = std::max(member.applied, newest_);
            if (!runs(member)) continue;
            const auto known = member.process->leader(local(member));
            if (leads && i == leader && !member.process->hand_over()) {
                member.applied = {member.token, member.applied.number + 1};
                newest_ = std::max(newest_, member.applied);
            } else if (leads && i != leader && known && known->token == members_[leader].token &&
                       status_delay(leader, i)) {
                member.rules->succession.on_leader_position(members_[leader].rules->reported.highest,
                                                            local(member));
            }
            settle(i);
        }
    }

    void quiet(std::size_t who) {
        Member& member = members_[who];
        member.quiet_comes = false;
        const bool stuck = harming_ && one_in(8);
        note(who, stuck ? "is stuck" : "is quiet");
        if (stuck) {
            member.process->on_stuck(local(member));
        } else if (member.rules) {
            member.rules->quiesced = member.process->hand_over().has_value();
        } else {
            member.process->on_quiesced(local(member));
        }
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
        // Rounding may leave the gate open for one more nanosecond on the member's own clock.
        if (member.open_until + 1ns < now_ || lead->token != member.token) {
            note(who, "leads with token %llu", number(lead->token));
            ++summary_.leaders;
            if (keeps_writes_ && member.applied < newest_) fail(name(who) + " leads without the last write");
            if (lead->token <= highest_ && !(forgets_ && doubts_token(who)))
                fail("token " + std::to_string(lead->token) + " came after " + std::to_string(highest_));
            member.token = lead->token;
            highest_ = std::max(highest_, member.token);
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
        std::vector<std::string> others;
        for (std::size_t i = 0; i < members_.size(); ++i)
            if (i != who) others.push_back(name(i));
        if (has_statuses_)
            member.rules.emplace(leadership::Succession::Settings{name(who), lease_, 2s, voters_}, others,
                                 random_.next());
        member.process->set_healthy(true, local(member));
        settle(who);
    }

    void stop(std::size_t who, Duration down) {
        note(who, "ends");
        members_[who].process.reset();
        members_[who].open_until = {};
        ++summary_.crashes;
        push({now_ + down, kNoMember, [this, who] {
                  if (!members_[who].process && members_[who].link != Link::kDown) start(who);
              }});
    }

    void harm() {
        if (!harming_) return;
        push({now_ + between(10ms, one_in(3) ? lease_ : 1s), kNoMember, [this] { harm(); }});
        const std::size_t who = leader_or_any_if(one_in(2));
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
        if (what == 14 && member.rules) {
            const std::string to = one_in(3) ? "" : name(random_.below(members_.size()));
            note(who, "requests a transfer to '%s'", to.c_str());
            member.rules->request({to, one_in(3), one_in(2)}, *member.process, now);
        } else if (what == 18 && member.rules) {
            const bool failed = one_in(2);
            note(who, failed ? "is failed by an operator" : "is not failed");
            member.rules->transfers.set_failed(failed);
        } else if (what <= 15) {
            note(who, "transfers");
            member.process->transfer(now);
        } else if (what == 16) {
            note(who, "drains");
            member.process->drain(now);
        } else if (what == 17 && !forgets_) {
            note(who, "is outdated");
            member.process->outdated(highest_ + random_.below(10), now);
        } else {
            const bool well = one_in(2);
            note(who, well ? "is well" : "is not well");
            member.process->set_healthy(well, now);
        }
        settle(who);
    }

    std::size_t leader_or_any_if(bool leader) {
        return leader ? leader_or_any() : random_.below(members_.size());
    }
    std::size_t leader_or_any() {
        for (std::size_t i = 0; i < members_.size(); ++i)
            if (members_[i].open_until > now_) return i;
        return random_.below(members_.size());
    }

    // From now on only these links fail, and no old message is in flight.
    void heal(const std::vector<Link>& links) {
        std::erase_if(events_, [](const Event& event) { return event.message; });
        std::make_heap(events_.begin(), events_.end());
        heal_network();
        for (std::size_t i = 0; i < members_.size(); ++i)
            members_[i].link = links[i];
        for (std::size_t i = 0; i < members_.size(); ++i) {
            Member& member = members_[i];
            member.lags = false;
            note(i, "is calm, with link %d", static_cast<int>(member.link));
            if (member.link == Link::kDown) {
                stop(i, 0s);
                continue;
            }
            const bool runs = member.process && member.stopped_until <= now_;
            const auto state = runs ? member.process->state() : leadership::State::kAside;
            if (state == leadership::State::kAside || state == leadership::State::kReleasing) start(i);
            member.process->set_healthy(true, local(member));
            if (member.rules) member.rules->transfers.set_failed(false);
            settle(i);
        }
    }

    const bool calm_, trace_;
    std::vector<Event> events_;  // a heap
    Token highest_ = 0;
    leadership::Position newest_;  // the last acknowledged write
    bool keeps_writes_ = false;    // only transfers move the lead
    // A leader that doubted its token has stepped down. The next one leads by then.
    Instant corrected_by_{};
};

}  // namespace outrider::sim
