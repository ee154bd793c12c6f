// Simulates the election by votes (control/leadership/election.h). See candidates.h and progress.h for the
// guarantees, and runner.h for the arguments.
//
// Messages can be lost, duplicated, or delayed by more than a lease. Links are cut in one direction. An
// Accept waits for the disk, and a restart loses that write.
//
// In half of the seeds, restarts lose the persisted state, sometimes on all members at once, and the clocks
// are those of wall_clocks.h. A token may then decrease only if its leader doubts it.
#include <fmt/format.h>

#include "control/leadership/election.h"
#include "tests/sim/progress.h"
#include "tests/sim/wall_clocks.h"

namespace outrider::sim {
namespace {

using leadership::Election;
using leadership::Message;
using Outgoing = leadership::Effects::Outgoing;

class Voters final : public Progress<Election> {
  public:
    Voters(std::uint64_t seed, bool calm, bool trace)
        : Progress(seed, calm, trace),
          states_(members_.size()),
          disks_(members_.size()),
          accepted_at_(members_.size()),
          clocks_(random_.next(), members_.size(), lease_) {
        voters_ = members_.size();
        settings_.group = "g";
        settings_.lease = lease_;
        for (std::size_t i = 0; i < members_.size(); ++i)
            settings_.members.push_back(name(i));
        heal_network();
        for (std::size_t i = 0; loses_tokens_ && i < members_.size(); ++i)
            set_clock(i);
    }

  private:
    void set_clock(std::size_t who) {
        if (!injects_faults_) return;
        members_[who].wall = clocks_.draw(who);
        push({now_ + between(0s, lease_ * 4), kNoMember, [this, who] { set_clock(who); }});
    }

    bool doubts_token(std::size_t who) const override {
        return !members_[who].process->token_doubt().empty();
    }

    void check_token(std::size_t who, const std::vector<Outgoing>& sent) {
        for (const Outgoing& out : sent) {
            if (out.message.kind != Message::Kind::kPropose) continue;
            if (const auto wrong = clocks_.on_proposed(who, out.message.token, now_)) fail(*wrong);
        }
        const auto partial = [](const Member& member) { return member.link == Link::kPartial; };
        if (injects_faults_ || now_ < silent_until_ || !clocks_agree() ||
            std::ranges::any_of(members_, partial))
            agreed_since_ = now_;
        const auto own_term = members_[who].process->own_term(local(members_[who]));
        if (!own_term) return;
        if (!doubts_token(who)) {
            if (const auto wrong = clocks_.on_certain(who, now_)) fail(*wrong);
        } else if (global(members_[who], own_term->since) > agreed_since_ + 2 * lease_) {
            fail("a leader doubts its token, although the clocks agree");
        } else if (now_ > agreed_since_ + 4 * lease_ + 1s) {
            fail("a doubt has outlasted the clocks' disagreement");
        }
    }

    std::unique_ptr<Election> make(std::size_t who) override {
        if (loses_tokens_ && !one_in(4)) states_[who] = 0;
        disks_[who] = {};
        leadership::Settings settings = settings_;
        settings.self = name(who);
        // Compilers evaluate arguments in different orders, so each statement draws only one random number.
        const std::uint64_t seed = random_.next();
        return std::make_unique<Election>(settings, random_.next(), states_[who], seed, local(members_[who]));
    }

    void send_pending(std::size_t who, Duration late) override {
        const std::vector<Outgoing> sent = members_[who].process->take_effects().send;
        if (loses_tokens_) check_token(who, sent);
        for (const Outgoing& out : sent)
            persist_and_send(who, out, late);
    }

    // As in the sidecar, one write runs at a time, and only the latest Accept waits for it.
    void persist_and_send(std::size_t who, const Outgoing& out, Duration late) {
        if (!out.durable || *out.durable <= states_[who]) {
            send(who, static_cast<std::size_t>(out.to[0] - 'a'), out.message, late);
            return;
        }
        const bool write_runs = disks_[who].has_value();
        disks_[who] = out;
        if (write_runs) return;
        const auto written = [this, who, late, token = *out.durable] {
            states_[who] = token;
            persist_and_send(who, *std::exchange(disks_[who], std::nullopt), injects_faults_ ? late : 0s);
        };
        const Duration disk = members_[who].disk;
        push({.at = now_ + between(disk / 2, disk),
              .who = who,
              .happens = written,
              .incarnation = members_[who].incarnation});
    }

    void send(std::size_t from, std::size_t to, const Message& message, Duration late) {
        if (message.kind == Message::Kind::kAccept) accepted_at_[from] = now_;
        if (from == to) {
            deliver(to, message, between(0s, 1ms));
            return;
        }
        if (is_lost(from, to)) return;
        if (injects_faults_ && one_in(50)) deliver(to, message, between(0s, one_in(2) ? lease_ * 2 : 100ms));
        deliver(to, message, late + some_delay(from, to));
    }

    bool is_lost(std::size_t from, std::size_t to) {
        if (now_ < silent_until_ || cut(from, to) || !sends(from) || !receives(to)) return true;
        return injects_faults_ ? cut_[from][to] || random_.below(100) < loss_percent_
                               : std::exchange(lose_next_, false);
    }

    Duration some_delay(std::size_t from, std::size_t to) {
        const Duration delay = std::max(members_[from].delay, members_[to].delay);
        const Duration late = injects_faults_ && one_in(20) ? between(0s, 400ms) : 0s;
        return between(delay / 2, delay) + late;
    }

    void deliver(std::size_t to, const Message& message, Duration after) {
        const auto arrives = [this, to, message] {
            ++summary_.messages;
            note(to, "gets %s from %s, ballot %llu, token %llu", name_of(message.kind), message.from.c_str(),
                 number(message.ballot), number(message.token));
            members_[to].process->on_message(message, local(members_[to]), wall(members_[to]));
            settle(to);
        };
        push({.at = now_ + after, .who = to, .happens = arrives, .message = true});
    }

    GroupFaults network_faults() const override {
        return {{GroupFault::kCutLink, 6}, {GroupFault::kHealLinks, 3}};
    }
    void inject_network_fault(std::size_t who, std::size_t other, GroupFault fault) override {
        if (fault == GroupFault::kCutLink) {
            cut_[who][other] = true;
        } else {
            heal_network();
        }
    }
    void heal_network() override { cut_.assign(members_.size(), std::vector<bool>(members_.size())); }
    std::optional<Duration> status_delay(std::size_t from, std::size_t to) override {
        if (is_lost(from, to)) return std::nullopt;
        return some_delay(from, to);
    }
    bool joined(const Member& member) const override { return member.process->votes(local(member)); }
    Duration expiry_max() const override { return lease_ * 108 / 100; }
    // Two candidates may collide, in which case the second one writes after the first.
    Duration election_max() const override {
        // Among five members a second candidate may outbid the first, and wait for clocks as well.
        const int waits = clocks_agree() ? 0 : static_cast<int>(members_.size()) / 2;
        return 150ms + 12 * delay_ + 2 * disk_ + waits * lease_ * 26 / 100;
    }
    // Returns true if a majority with correct clocks is connected by fast links. In that case, an election
    // must neither wait for the full quarter of the lease nor doubt its token.
    bool clocks_agree() const {
        std::size_t right = 0;
        for (std::size_t i = 0; i < members_.size(); ++i)
            if (members_[i].link == Link::kSound && clocks_.is_right(i)) ++right;
        return loses_tokens_ && right > members_.size() / 2 && 2 * delay_ + 10ms < lease_ / 9;
    }
    // The next resend reaches the other members, and its round may time out at just that moment.
    Duration interrupt(Duration time) override {
        silent_until_ = now_ + time;
        return 100ms + election_max();
    }

    void check_redundancy() override {
        for (std::size_t i = 0; i < members_.size(); ++i)
            if (now_ > accepted_at_[i] + 2 * lease_)
                fail(fmt::format("{} does not vote for the leader", name(i)));
    }

    static const char* name_of(Message::Kind kind) {
        static constexpr const char* kNames[] = {"Prepare", "Promise", "Propose", "Accept",
                                                 "Release", "Refuse",  "Hello"};
        return kNames[static_cast<int>(kind)];
    }

    leadership::Settings settings_;
    Instant silent_until_{};
    std::vector<Token> states_;
    std::vector<std::optional<Outgoing>> disks_;  // waits for a write
    std::vector<Instant> accepted_at_;
    WallClocks clocks_;
    Instant agreed_since_{};
    std::vector<std::vector<bool>> cut_;  // from, to
};

Summary simulate_votes(std::uint64_t seed, bool calm, bool trace) {
    return Voters(seed, calm, trace).run();
}

}  // namespace
}  // namespace outrider::sim

int main(int argc, char** argv) {
    return outrider::sim::run(argc, argv, {"sim_paxos", outrider::sim::simulate_votes});
}
