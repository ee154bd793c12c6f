// Simulates changes of a group's members (control/leadership/membership.h). See candidates.h for the faults
// and the guarantees.
//
// Seven machines each have a config file, which survives a restart. In half of the seeds, restarts lose the
// state directory. Each seed has two parts:
//   1. During the faults, a careless operator reloads files in any order, skips steps, abandons changes and
//      takes them up again, and leaves removed machines running. Only Membership::objection() stops the
//      operator. In quiet intervals, the operator also restarts one member with a wrong file.
//   2. Without faults, the operator follows docs/change-members.md, perhaps with a dead member. Each
//      step must succeed in time, and no step may cost a leader that stays its lease.
#pragma once

#include <fmt/format.h>

#include "control/leadership/membership.h"
#include "tests/sim/candidates.h"

namespace outrider::sim {

using leadership::Election;
using leadership::MemberList;
using leadership::Membership;
using leadership::Message;
using Outgoing = leadership::Effects::Outgoing;

inline constexpr std::size_t kMachines = 7;

struct File {
    MemberList members{};
    MemberList previous{};
    leadership::Stance stance() const { return {members.id, previous.id}; }
    bool has(const std::string& name) const { return members.has(name) || previous.has(name); }
    File swapped() const { return {previous, members}; }
    friend bool operator==(const File&, const File&) = default;
};

class ChangingGroup : public Candidates<Election> {
  public:
    ChangingGroup(std::uint64_t seed, bool calm, bool trace) : Candidates(seed, calm, trace) {
        has_statuses_ = has_positions_ = false;
        const std::size_t size = members_.size();
        members_.resize(kMachines);
        for (std::size_t i = size; i < kMachines; ++i) {
            members_[i].speed = some_speed();
            members_[i].delay = delay_;
            members_[i].disk = disk_;
            if (!loses_tokens_) members_[i].wall = between(0s, 30s);
        }
        std::vector<std::string> names;
        for (std::size_t i = 0; i < size; ++i)
            names.push_back(name(i));
        goal_ = {list_of(names)};
    }

    Summary run() {
        start_afresh();
        for (int episode = 0; !calm_ && episode < 3; ++episode) {
            operate_during_faults();
            // Without the steps of a change, only correct clocks keep the tokens increasing.
            if (loses_tokens_) restart_with_wrong_file();
        }

        injects_faults_ = false;
        highest_ = 0;  // the fresh start may skip the steps of a change
        goal_ = {goal_.members};
        start_afresh();
        follow_guide();
        summary_.ended = now_;
        return summary_;
    }

  protected:
    struct Machine {
        File file;
        Token stored = 0;
        std::optional<Outgoing> writing;       // waits for the disk
        std::optional<Membership> membership;  // valid while the process runs
        Instant steps_at{};
        std::vector<bool> cut_to = std::vector<bool>(kMachines);
    };

    // ---- files ----

    static std::size_t index_of(const std::string& name) { return static_cast<std::size_t>(name[0] - 'a'); }

    static MemberList list_of(std::vector<std::string> names) {
        std::ranges::sort(names);
        std::string text;
        for (const std::string& one : names)
            text += fmt::format("{}{}={}:1", text.empty() ? "" : " ", one, one);
        return MemberList::parse(text).value();
    }

    // Returns a different list that validation accepts as the successor of `from`.
    MemberList draw_successor(const MemberList& from) {
        for (;;) {
            const std::size_t size = one_in(2) ? 3 : 5;
            std::vector<std::string> names;
            std::size_t staying = 0;
            while (names.size() < size) {
                const std::string one = name(random_.below(kMachines));
                if (contains(names, one)) continue;
                names.push_back(one);
                if (from.has(one)) ++staying;
            }
            const MemberList list = list_of(names);
            if (list != from && staying > std::max(size, from.names.size()) / 2) return list;
        }
    }

    bool runs(std::size_t who) const { return members_[who].process && now_ >= members_[who].paused_until; }

    void shut_down(std::size_t who) {
        members_[who].link = Link::kDown;
        stop(who, 0s);
    }

    void restart(std::size_t who, const File& file) {
        note(who, "gets the file {%s} {%s}", file.members.text.c_str(), file.previous.text.c_str());
        machines_[who].file = file;
        members_[who].link = Link::kSound;
        members_[who].open_until = {};
        start(who);
    }

    // Returns the objection to the reload, or an empty string if the process now has this file.
    std::string reload(std::size_t who, const File& file) {
        Machine& machine = machines_[who];
        const Instant now = local(members_[who]);
        const std::string why = machine.membership->objection(file.members, file.previous, now);
        if (!why.empty() || machine.file == file) return why;

        note(who, "reloads {%s} {%s}", file.members.text.c_str(), file.previous.text.c_str());
        ++summary_.operations;
        machine.file = file;
        machine.membership->reload(file.members, file.previous, now);
        step(who);
        return {};
    }

    void start_afresh() {
        for (std::size_t i = 0; i < kMachines; ++i)
            shut_down(i);
        heal(std::vector(kMachines, Link::kDown));
        for (const std::string& one : goal_.members.names)
            restart(index_of(one), goal_);
    }

    // ---- part 1: a careless operator ----

    void operate_during_faults() {
        injects_faults_ = true;
        push({now_ + lease_, kNoMember, [this] { inject_fault(); }});
        for (const Instant end = now_ + between(5 * lease_, 25 * lease_);
             now_ < end && !summary_.violation;) {
            run_until(now_ + between(0s, lease_ / 6));
            reconsider_goal();
            operate_on(random_.below(kMachines));
            check_quorums();
        }
    }

    // Two leaders also need the right partition, which is rare. So this fails as soon as one would be enough.
    void check_quorums() {
        leadership::Votes votes;
        for (std::size_t i = 0; i < kMachines; ++i) {
            if (members_[i].process && joined(members_[i]))
                votes[name(i)] = members_[i].process->electorate().stance();
        }
        for (const auto& [one, stance] : votes) {
            const leadership::Electorate alone{members_[index_of(one)].process->electorate().members};
            if (!alone.elects(votes)) continue;
            leadership::Votes rest = votes;
            std::erase_if(rest, [&](const auto& vote) { return vote.second.is_open_to(alone.members.id); });
            for (const auto& [other, its_stance] : rest) {
                if (members_[index_of(other)].process->electorate().elects(rest))
                    fail(one + " and " + other + " have quorums without a common voter");
            }
        }
    }

    void reconsider_goal() {
        if (!goal_.stance().changes()) {
            if (one_in(10)) goal_ = {draw_successor(goal_.members), goal_.members};
            return;
        }
        if (one_in(60)) goal_ = goal_.swapped();

        // The operator moves on as soon as a majority has the last file.
        const File last{goal_.members};
        const auto finished = [&](const std::string& one) { return machines_[index_of(one)].file == last; };
        if (std::ranges::count_if(last.members.names, finished) <= std::ssize(last.members.names) / 2) return;
        ++summary_.changes;
        goal_ = last;
    }

    void operate_on(std::size_t who) {
        if (!goal_.has(name(who))) {
            if (members_[who].link != Link::kDown && one_in(4)) shut_down(who);
            return;
        }
        // A newcomer gets the file, and so does a machine that has missed the end of an earlier change.
        const File& has = machines_[who].file;
        if (members_[who].link == Link::kDown || !has.stance().is_within(goal_.stance())) {
            if (one_in(2)) restart(who, goal_);
            return;
        }
        if (!runs(who)) return;

        File file = goal_;
        if (one_in(3)) file = {goal_.members};
        if (one_in(6) && has.stance().changes()) file = {one_in(2) ? has.members : has.previous};
        if (one_in(20) && has.stance().changes()) file = has.swapped();
        if (file.has(name(who))) reload(who, file);
    }

    // A process that can hear the others must not vote with a file that could elect a second leader.
    void restart_with_wrong_file() {
        injects_faults_ = false;
        std::vector<Link> links;
        for (const Member& member : members_)
            links.push_back(member.link);
        heal(links);
        run_until(now_ + 4 * lease_);

        const std::size_t who = random_.below(kMachines);
        const auto votes = [this](const Member& member) { return !member.process || joined(member); };
        if (!goal_.stance().changes() || !runs(who) || !std::ranges::all_of(members_, votes)) return;
        const bool mistyped = one_in(3);
        File wrong{one_in(2) ? goal_.members : goal_.previous};
        if (mistyped) wrong = {draw_successor(wrong.members), wrong.members};
        if (!wrong.has(name(who))) return;

        const File right = machines_[who].file;
        restart(who, wrong);
        run_until(now_ + 3 * lease_);
        check_quorums();
        if (mistyped || !joined(members_[who])) restart(who, right);
    }

    // ---- part 2: an operator who follows the guide ----

    void follow_guide() {
        const File change{draw_successor(goal_.members), goal_.members};
        const std::size_t dead = index_of(change.previous.names[random_.below(change.previous.names.size())]);
        if (one_in(2)) shut_down(dead);
        run_until(now_ + 2 * lease_ + election_max());
        watch_lease();

        for (const std::string& one : change.members.names) {
            if (!change.previous.has(one)) restart(index_of(one), change);
        }
        wait_while_serving(lease_ * 3 / 2 + 6 * delay_);

        const bool abandons = one_in(3);
        reload_each(change, abandons ? random_.below(kMachines) : kMachines);
        const File last = abandons ? change.swapped() : change;
        if (abandons) {
            wait_while_serving(between(3 * delay_, 3 * lease_));
            for (std::size_t i = 0; i < kMachines; ++i) {
                if (runs(i) && machines_[i].file == change) expect_reload(i, last);
            }
        }

        wait_while_serving(2 * lease_ + 1s + election_max());
        for (std::size_t i = 0; i < kMachines; ++i) {
            if (runs(i) && !last.members.has(name(i))) shut_down(i);
        }
        reload_each({last.members}, kMachines);
        wait_while_serving(3 * lease_);
        ++summary_.changes;
    }

    // Reloads the running machines with an index below `end`.
    void reload_each(const File& file, std::size_t end) {
        for (std::size_t i = 0; i < end; ++i) {
            if (runs(i)) expect_reload(i, file);
        }
    }

    void expect_reload(std::size_t who, const File& file) {
        if (const std::string why = reload(who, file); !why.empty())
            fail(name(who) + " refuses a reload: " + why);
        wait_while_serving(one_in(2) ? 0s : between(0s, 2 * lease_));
    }

    void wait_while_serving(Duration time) {
        for (const Instant end = now_ + time; now_ < end && !summary_.violation;) {
            run_until(now_ + 20ms);
            watch_lease();
        }
    }

    void watch_lease() {
        const Member& leader = members_[leader_or_any()];
        // A leader also hands over if the clocks show that its doubted token is too low (hybrid_clock.h).
        const bool hands_over = now_ < std::max(hands_over_until_, corrected_by_);
        if (hands_over || served_token_ == 0) served_token_ = leader.token;
        if (hands_over) return;
        if (leader.open_until <= now_ || leader.token != served_token_) fail("the group has lost its leader");
    }

    // ---- the sidecar ----

    std::unique_ptr<Election> make(std::size_t who) override {
        Machine& machine = machines_[who];
        if (loses_tokens_ && !one_in(4)) machine.stored = 0;
        machine.writing.reset();
        const leadership::Settings settings{.group = "g",
                                            .self = name(who),
                                            .members = machine.file.members.names,
                                            .members_text = machine.file.members.text,
                                            .lease = lease_,
                                            .previous = machine.file.previous};
        // Compilers evaluate arguments in different orders, so each statement draws only one random number.
        const std::uint64_t seed = random_.next();
        auto election =
            std::make_unique<Election>(settings, random_.next(), machine.stored, seed, local(members_[who]));
        machine.membership.emplace(*election, random_.next(), local(members_[who]));
        schedule_step(who, now_);
        return election;
    }

    void schedule_step(std::size_t who, Instant at) {
        machines_[who].steps_at = at;
        const auto due = [this, who, at] {
            if (machines_[who].steps_at == at) step(who);
        };
        push({.at = at, .who = who, .happens = due, .incarnation = members_[who].incarnation});
    }

    void step(std::size_t who) {
        Member& member = members_[who];
        Membership& membership = *machines_[who].membership;
        for (Membership::Outgoing& out : membership.step(machines_[who].stored, local(member))) {
            const std::size_t to = index_of(out.to);
            send(who, to, 0s, [this, who, to, report = std::move(out.report)] {
                machines_[to].membership->on_report(name(who), report, local(members_[to]));
                step(to);
            });
        }
        const Instant due = std::max(now_, global(member, membership.wake_at())) + 1ns;
        if (due != machines_[who].steps_at) schedule_step(who, due);

        // During the faults, a member that stands aside still campaigns, as it does when it is the last
        // resort.
        const bool aside = membership.stands_aside() && !injects_faults_;
        member.process->set_may_campaign(!aside, local(member));
        if (aside && !member.process->handover() && member.process->transfer(local(member)))
            hands_over_until_ = now_ + 1s + 2 * election_max();
        settle(who);
    }

    void send_pending(std::size_t who, Duration late) override {
        for (const Outgoing& out : members_[who].process->take_effects().send)
            persist_and_send(who, out, late);
    }

    // As in the sidecar, one write runs at a time, and only the latest message waits for it.
    void persist_and_send(std::size_t who, const Outgoing& out, Duration late) {
        Machine& machine = machines_[who];
        if (!out.durable || *out.durable <= machine.stored) {
            const std::size_t to = index_of(out.to);
            send(who, to, late, [this, to, message = out.message] { deliver(to, message); });
            return;
        }
        const bool write_runs = machine.writing.has_value();
        machine.writing = out;
        if (write_runs) return;
        const auto written = [this, who, token = *out.durable] {
            machines_[who].stored = token;
            persist_and_send(who, *std::exchange(machines_[who].writing, std::nullopt), 0s);
        };
        push({.at = now_ + between(members_[who].disk / 2, members_[who].disk),
              .who = who,
              .happens = written,
              .incarnation = members_[who].incarnation});
    }

    void deliver(std::size_t to, const Message& message) {
        note(to, "gets kind %d from %s, ballot %llu", static_cast<int>(message.kind), message.from.c_str(),
             number(message.ballot));
        members_[to].process->on_message(message, local(members_[to]), wall(members_[to]));
        settle(to);
    }

    // ---- the network ----

    // As in mesh::Mesh, a payload from an unknown process is dropped, and the two exchange their notices
    // instead.
    void send(std::size_t from, std::size_t to, Duration late, const std::function<void()>& receive) {
        transmit(from, to, late, [this, from, to, receive] {
            const leadership::Electorate& known = members_[to].process->electorate();
            if (known.members.has(name(from)) || known.second().has(name(from))) {
                receive();
                return;
            }
            send_notice(from, to);
            send_notice(to, from);
        });
    }

    void send_notice(std::size_t from, std::size_t to) {
        const auto notice = runs(from) ? members_[from].process->notice(local(members_[from])) : std::nullopt;
        if (!notice) return;
        transmit(from, to, 0s, [this, to, notice] {
            machines_[to].membership->on_notice(*notice, local(members_[to]));
            step(to);
            deliver(to, *notice);
        });
    }

    void transmit(std::size_t from, std::size_t to, Duration late, const std::function<void()>& arrives) {
        ++summary_.messages;
        const Duration delay = from == to ? 1ms : std::max(members_[from].delay, members_[to].delay);
        if (injects_faults_ && from != to) {
            if (machines_[from].cut_to[to] || random_.below(100) < loss_percent_) return;
            if (one_in(50))
                push({.at = now_ + between(0s, lease_ * 4), .who = to, .happens = arrives, .message = true});
        }
        push({.at = now_ + late + between(delay / 2, delay), .who = to, .happens = arrives, .message = true});
    }

    GroupFaults network_faults() const override {
        return {{GroupFault::kCutLink, 12}, {GroupFault::kHealLinks, 12}};
    }

    // Cuts one link in one direction, or splits the machines into two sides.
    void inject_network_fault(std::size_t who, std::size_t other, GroupFault fault) override {
        if (fault == GroupFault::kHealLinks) {
            heal_network();
        } else if (one_in(2)) {
            machines_[who].cut_to[other] = true;
        } else {
            const std::uint64_t side = random_.next();
            for (std::size_t from = 0; from < kMachines; ++from) {
                for (std::size_t to = 0; to < kMachines; ++to)
                    machines_[from].cut_to[to] = (side >> from & 1) != (side >> to & 1);
            }
        }
    }

    void heal_network() override {
        for (Machine& machine : machines_)
            machine.cut_to.assign(kMachines, false);
    }

    std::optional<Duration> status_delay(std::size_t, std::size_t) override { return std::nullopt; }
    Duration election_max() const override { return 150ms + 12 * delay_ + 2 * disk_ + lease_ * 52 / 100; }
    bool joined(const Member& member) const override { return member.process->votes(local(member)); }
    bool doubts_token(std::size_t who) const override {
        return !members_[who].process->token_doubt().empty();
    }

    std::vector<Machine> machines_ = std::vector<Machine>(kMachines);
    File goal_;  // what the operator is rolling out

    // In part 2, the leader must keep this token, except during the handover of a member that stands aside.
    Token served_token_ = 0;
    Instant hands_over_until_{};
};

}  // namespace outrider::sim
