// Checks that a group of candidates (candidates.h) makes progress once the random faults have ended:
//   * While a majority is connected, all its members agree on one leader within a bounded time, and that
//     leader stays. Each of the other members is down, can only send, can only receive, or is cut off from
//     one member. A member that is cut off from the leader does not have to know it.
//   * The same holds once all members are back, and after an outage of the network or the control plane.
//   * Without faults, every voter accepts the leader's renewals.
//   * A transfer makes its target the leader. A failed member leads only if all members have failed.
//   * If services report positions, a transfer does not lose any write.
//   * A new leader follows within a few round trips of a release, or of a dead leader's lease expiry.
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
            note(i, "is not well");
            members_[i].process->set_healthy(/*healthy=*/false, local(members_[i]));
            settle(i);
        }

        // A leader outside the majority may still renew once, or a member there may win once.
        const bool all = std::count(links.begin(), links.end(), Link::kSound) == std::ssize(links);
        await_leader("a connected majority", recovery_max() + (all ? 0s : lease_));
        expect_same_leader("a connected majority");
    }

    void check_outage() {
        const Duration time = between(lease_, 2 * lease_) + lease_;

        // Members with positions first need each other's statuses, which are sent four times per lease.
        const Duration recovery = interrupt(time) + (has_positions_ ? lease_ / 4 : 0s);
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
