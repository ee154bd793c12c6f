// Checks that a group of candidates (candidates.h) makes progress once the random faults have ended:
//   * While a majority is connected, all its members agree on one leader within a bounded time, and that
//     leader stays. Each of the other members is down, can only send, can only receive, or is cut off from
//     one member. A member that is cut off from the leader does not have to know it.
//   * The same holds once all members are back, and after an outage of the network or the control plane.
//   * Without faults, every voter accepts the leader's renewals.
//   * A transfer makes its target the leader. A failed member leads only if all members have failed.
//   * If services report positions, a transfer does not lose any write.
//   * A new leader follows within a few round trips of a release, or of a dead leader's lease expiry.
//   * A busy leader stays while all members are busy, and yields to a healthy one.
//   * After all hosts have restarted, a stale replica does not lead while the current ones are loading.
//   * When cold standbys stop in any order, each term ends with a release, so its program can save.
#pragma once

#include "tests/base/draw.h"
#include "tests/sim/candidates.h"

namespace outrider::sim {

template <typename Process>
class Progress : public Candidates<Process> {
  public:
    // Runs one seed: first the random faults, and then each check.
    Summary run() {
        run_with_faults();
        if (!calm_) check_majority();
        heal(std::vector(members_.size(), Link::kSound));
        await_leader("a calm group", recovery_max());
        expect_same_leader("a calm group");
        check_redundancy();
        check_outage();
        keeps_writes_ = true;
        if (has_statuses_ && successor_is_in_time()) check_transfers();
        if (has_positions_) check_stale_replicas();
        keeps_writes_ = false;
        check_change_of_leader();
        if (has_statuses_) check_busy_services();
        if (has_positions_) check_restart_of_all_hosts();
        if (this->is_cold()) check_stop_of_the_group();
        summary_.ended = now_;
        return summary_;
    }

  protected:
    using Base = Candidates<Process>;
    using Base::Base;
    using Base::between, Base::calm_, Base::corrected_by_, Base::cut, Base::delay_, Base::disk_,
        Base::election_max, Base::fail, Base::has_statuses_, Base::has_positions_, Base::keeps_writes_,
        Base::kWriteEvery, Base::heal, Base::leader_or_any, Base::leader_or_any_if, Base::lease_, Base::local,
        Base::lose_next_, Base::members_, Base::name, Base::note, Base::now_, Base::one_in, Base::random_,
        Base::receives, Base::run_with_faults, Base::run_until, Base::sends, Base::settle, Base::stop,
        Base::summary_;
    using typename Base::Link, typename Base::Member;

    // Returns the longest time from a leader's last renewal until the others may take its place.
    virtual Duration expiry_max() const = 0;

    // Begins an outage of the network or the server that lasts for `time`. Returns how much longer than an
    // election the group may then need to have a leader.
    virtual Duration interrupt(Duration time) = 0;

    // False if an election takes longer than the others wait for a named successor.
    virtual bool successor_is_in_time() const { return true; }

    // Checks that, without faults, the leader would survive the loss of any other member.
    virtual void check_redundancy() {}

  private:
    // Leaves a majority connected. Some of its members may be unhealthy, in which case one of the others has
    // to win.
    void check_majority() {
        std::vector<Link> links(members_.size(), Link::kSound);
        for (std::size_t i = 0; i < members_.size() / 2; ++i)
            links[leader_or_any_if(one_in(2))] = draw_case<Link>(
                random_,
                {{Link::kSound}, {Link::kDown}, {Link::kOnlySends}, {Link::kOnlyReceives}, {Link::kPartial}});
        for (Member& member : members_)
            member.cut_from = random_.below(members_.size());
        heal(links);
        bool has_healthy_member = false;
        for (std::size_t i = 0; i < members_.size(); ++i) {
            if (links[i] != Link::kSound) continue;
            const bool stays_healthy = !has_healthy_member || !one_in(3);
            has_healthy_member = true;
            if (stays_healthy) continue;
            if (members_[i].open_until > now_) continue;
            change_health(i, ServiceHealth::kDown);
        }

        // A leader outside the majority may still renew once, or a member there may win once.
        const bool all = std::count(links.begin(), links.end(), Link::kSound) == std::ssize(links);
        await_leader("a connected majority", recovery_max() + (all ? 0s : lease_));
        expect_same_leader("a connected majority");
    }

    void check_outage() {
        const Duration time = between(lease_, 2 * lease_) + lease_;

        // Members first need each other's statuses, which are sent four times per lease. Even voters without
        // positions do, because another one may know of some.
        const Duration recovery = interrupt(time) + (has_positions_ || this->is_cold() ? lease_ / 4 : 0s);
        await_leader("after an outage, the group", time + recovery + election_max());
        await_leader("after an outage, the group", lease_);
    }

    // A random member requests a transfer to a named member. Then failed members must step down, unless all
    // members have failed.
    void check_transfers() {
        const Duration handover_max = 1s + 10 * (delay_ + disk_) + election_max();
        const std::size_t to = random_.below(members_.size()), requester = random_.below(members_.size());
        if (summary_.violation) return;
        note(requester, "requests a transfer to '%s'", name(to).c_str());
        Member& asked = members_[requester];
        asked.rules->request({.to = name(to), .force = false, .waits = true}, *asked.process, local(asked));
        settle(requester);
        await_leader("after a transfer, the group", handover_max);
        if (const auto& result = asked.rules->result; !result || !result->failure.empty())
            fail("a transfer failed: " + (result ? result->failure : "it has no result"));
        if (members_[to].open_until <= now_) fail("the named successor does not lead");

        const std::size_t spared = (to + 1) % members_.size();
        for (std::size_t i = 0; i < members_.size(); ++i)
            set_failed(i, i != spared);
        await_leader("with failed members, the group", 1s + handover_max);
        if (members_[spared].open_until <= now_) fail("a failed member leads, although another one may");
        set_failed(spared, /*failed=*/true);
        expect_same_leader("a group of failed members");
        for (std::size_t i = 0; i < members_.size(); ++i)
            set_failed(i, /*failed=*/false);
        run_until(now_ + lease_);
    }

    // A transfer must be rejected while all replicas lag. Afterward, the replica that catches up must win.
    void check_stale_replicas() {
        const std::size_t first = leader_or_any(), current = (first + 1) % members_.size();
        for (const bool one_catches_up : {false, true}) {
            for (std::size_t i = 0; i < members_.size(); ++i)
                members_[i].lags = i != current || !one_catches_up;
            run_until(now_ + 2 * kWriteEvery);
            if (summary_.violation) return;
            const Token token = agreed_token();
            const Instant began = now_;
            note(first, "requests a transfer");
            members_[first].rules->request({.to = "", .force = false, .waits = true},
                                           *members_[first].process, local(members_[first]));
            settle(first);
            await_leader("with stale replicas, the group", 3s + 10 * (delay_ + disk_) + election_max());
            if (!one_catches_up && agreed_token() != token && corrected_by_ < began)
                fail("a refused transfer ended the lead");
            if (members_[first].process->handover()) fail("writes do not resume after a transfer");
        }
        for (Member& member : members_)
            member.lags = false;
        run_until(now_ + 1s);
    }

    void set_failed(std::size_t who, bool failed) {
        note(who, failed ? "is failed by an operator" : "is not failed");
        members_[who].rules->transfers.set_failed(failed);
        settle(who);
    }

    void check_change_of_leader() {
        if (summary_.violation) return;
        const std::size_t first = leader_or_any();
        note(first, "transfers, and is quiet");
        members_[first].process->transfer(local(members_[first]));
        members_[first].process->on_quiesced(local(members_[first]));
        settle(first);
        await_leader("after a release, the group", election_max());
        await_leader("after a release, the group", between(1s, 1s + lease_));
        if (summary_.violation) return;
        const std::size_t second = leader_or_any();
        members_[second].link = Link::kDown;
        stop(second, 0s);
        const Instant bound = now_ + expiry_max() + election_max() + comparison_max();
        while (!summary_.violation && now_ < bound && agreed_token() == 0)
            run_until(now_ + 10ms);
        if (agreed_token() == 0) await_leader("after its leader's death, the group", 0s);
    }

    void change_health(std::size_t who, ServiceHealth health) {
        this->set_health(who, health);
        settle(who);
    }

    // The leader notices the slowdown first, so it begins a handover that it must cancel.
    void check_busy_services() {
        if (summary_.violation) return;
        heal(std::vector(members_.size(), Link::kSound));
        await_leader("a group that is whole again", recovery_max());
        run_until(now_ + 2 * lease_);
        await_leader("a group that is whole again", 0s);
        if (summary_.violation) return;
        const std::size_t first = leader_or_any(), other = (first + 1) % members_.size();
        const Token token = agreed_token();
        const Instant began = now_;

        this->handover_min_ = lease_;
        change_health(first, ServiceHealth::kBusy);
        if (!members_[first].process->handover()) fail("a busy leader ignores the healthy members");
        this->handover_min_ = 0s;
        run_until(now_ + between(0s, lease_ / 2));
        for (std::size_t i = 0; i < members_.size(); ++i)
            change_health(i, ServiceHealth::kBusy);
        await_leader("a busy group", 1s + 2 * lease_);
        if (corrected_by_ <= began && (agreed_token() != token || members_[first].process->handover()))
            fail("a busy leader stepped down without a successor");

        change_health(other, ServiceHealth::kHealthy);
        await_leader("with one healthy member, the group", 1s + recovery_max());
        if (members_[other].open_until <= now_) fail("a busy member leads, although another one is healthy");
        for (std::size_t i = 0; i < members_.size(); ++i)
            change_health(i, ServiceHealth::kHealthy);
    }

    // Only the stale replica is up at first. The others then report their positions, and become healthy
    // later.
    void check_restart_of_all_hosts() {
        if (summary_.violation) return;
        const std::size_t stale = (leader_or_any() + 1) % members_.size();
        members_[stale].lags = true;
        run_until(now_ + 1s);
        keeps_writes_ = true;
        for (std::size_t i = 0; i < members_.size(); ++i) {
            members_[i].loads = i != stale;
            stop(i, between(lease_, lease_ * 3 / 2) + 1s);
        }
        run_until(now_ + 1s + 5 * lease_);
        for (std::size_t i = 0; i < members_.size() && !summary_.violation; ++i) {
            members_[i].rules->loads = false;
            settle(i);
            run_until(now_ + between(0s, 2 * lease_));
        }
        for (std::size_t i = 0; i < members_.size() && !summary_.violation; ++i)
            change_health(i, ServiceHealth::kHealthy);
        await_leader("after a restart of all hosts, the group", 1s + lease_ + recovery_max());
    }

    // The members stop at random times. A program needs two leases to save.
    void check_stop_of_the_group() {
        run_until(now_ + lease_);
        this->handover_min_ = 2 * lease_;
        const Duration spread = one_in(2) ? 10 * lease_ : 2 * delay_;
        std::vector<Instant> stops_at;
        for (Member& member : members_) {
            stops_at.push_back(now_ + between(0s, spread));
            member.rules->expired_terms = 0;
        }

        const Instant end = now_ + spread + 2 * (2 * lease_ + 1s) + recovery_max();
        for (; now_ < end && !summary_.violation; run_until(now_ + 10ms)) {
            for (std::size_t i = 0; i < members_.size(); ++i) {
                if (members_[i].process) stop_when_due(i, stops_at[i]);
            }
        }
        for (std::size_t i = 0; i < members_.size(); ++i)
            if (members_[i].process) fail(name(i) + " does not finish stopping");
    }

    void stop_when_due(std::size_t who, Instant at) {
        Member& member = members_[who];
        if (member.rules->expired_terms != 0) fail("the program of " + name(who) + " was killed");
        if (now_ >= at && !member.rules->stops) {
            this->drain(who);
            settle(who);
        }
        // A drain lasts at least a round trip, so the process has heard of each term that began before it.
        if (now_ < at + 50ms + 2 * delay_ || member.rules->must_stay(*member.process, local(member))) return;
        member.link = Link::kDown;
        stop(who, 0s);
    }

    // A round that began during the faults may have to time out first. The same applies to a transfer, and to
    // the wait for its target.
    Duration recovery_max() const {
        return expiry_max() + 2 * election_max() + 400ms + (has_statuses_ ? 3s + election_max() : 0s);
    }

    // The members exchange their positions before one of them campaigns.
    Duration comparison_max() const {
        return has_positions_ ? lease_ / 10 + 2 * kWriteEvery + 4 * delay_ + 2 * disk_ : 0s;
    }

    void await_leader(const std::string& who, Duration bound) {
        run_until(now_ + bound + comparison_max());
        run_until(std::max(now_, corrected_by_));
        if (agreed_token() == 0) fail(who + " does not know one leader in time");
    }

    // Losing one message per lease must not cost the leader its leadership.
    void expect_same_leader(const std::string& who) {
        const Token token = agreed_token();
        const Instant began = now_;
        for (int i = 0; i < 2; ++i) {
            lose_next_ = true;
            run_until(now_ + lease_);
        }
        lose_next_ = false;
        run_until(now_ + lease_ / 2);
        if (corrected_by_ > began) {
            await_leader(who, 0s);
            return;
        }
        if (agreed_token() != token) fail(who + " changed its leader");
    }

    // Returns the token of a connected leader, if every member that reaches this leader knows it. Otherwise
    // it returns 0.
    Token agreed_token() const {
        for (std::size_t leader = 0; leader < members_.size(); ++leader) {
            if (members_[leader].open_until <= now_ || !sends(leader) || !receives(leader)) continue;
            for (std::size_t i = 0; i < members_.size(); ++i) {
                if (members_[i].link != Link::kSound || cut(i, leader)) continue;
                const auto known = members_[i].process->leader(local(members_[i]));
                if (!known || known->token != members_[leader].token) return 0;
            }
            return members_[leader].token;
        }
        return 0;
    }
};

}  // namespace outrider::sim
